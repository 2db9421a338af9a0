package libvirt

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"scstore"
	"scstore/internal/base/shell"
)

// The files of libvirt.
const (
	configFolder = "/etc/libvirt"
	hookPath     = configFolder + "/hooks/qemu.d/scstore"
)

// script is the hook. libvirt kills a running guest if the operation reconnect fails, so the script decides by itself,
// without the program, which operations may fail. It does not run the program for a domain that has neither an NBD disk
// nor a card of scstore, so that these start even if AppArmor forbids the program.
//
// If the operation restore fails for virsh start, libvirt 11.3 deletes the saved memory and reports success. So that
// refusal waits in a file for the operation prepare, which follows. The release after that is not the end of a run.
//
// The script runs no program but scstore, because AppArmor may forbid even cat, which some distributions link to a folder that
// libvirt's profile does not know. So it empties its files instead of removing them.
const script = `#!/bin/sh
# Written by scstore libvirt setup. It brings a domain's disks to this host, and ignores other domains.
show() { while IFS= read -r line || [ -n "$line" ]; do printf '%%s\n' "$line"; done; }
empty() { [ ! -s "$1" ] || : >"$1"; }
xml=$(show)
case $xml in
*protocol=?nbd* | *dev=?scs*) ;;
*"</domain>"*) exit 0 ;;
esac
export ` + ReasonVariable + `="$4"
hook() { [ ! -x %s ] || printf '%%s\n' "$xml" | %s -- "$1"; }
saved=` + managedSaves + `/$1.save due=/run/libvirt/scstore-$1.due told=/run/libvirt/scstore-$1.told
case $2 in
migrate) empty "$due"; hook "$2" ;;
restore)
	[ -e "$saved" ] || { hook "$2"; exit; }
	if hook "$2" 2>"$due"; then empty "$due"; else [ -s "$due" ] || echo "scstore has refused" >"$due"; fi
	;;
prepare)
	if [ -e "$saved" ] && [ -s "$due" ]; then
		show <"$due" >&2
		echo >"$told"
		empty "$due"
		exit 1
	fi
	empty "$due"
	empty "$told"
	hook "$2"
	;;
release) if [ -s "$told" ]; then empty "$told"; else hook "$2" || true; fi ;;
esac
`

// Installation describes the files that connect libvirt with a host.
type Installation struct {
	Root    string   // of the file system; empty for the real one
	Program string   // absolute path of scstore
	API     string   // the host's address, as for --host
	Sockets []string // its NBD sockets, first that for libvirt; none: the files are removed
}

// Change is the new content of a file.
type Change struct {
	Path    string
	Content []byte // nil: the file is removed
	mode    fs.FileMode
}

// IsHook reports whether the file is the hook, which libvirt looks for only when it starts or reloads.
func (c Change) IsHook() bool { return strings.HasSuffix(c.Path, hookPath) }

// plannedFile is a file that an installation may change.
type plannedFile struct {
	path    string
	mode    fs.FileMode
	content func(old []byte) []byte
}

// Plan returns the files that have to change. Errors: ErrNotFound if libvirt is not installed; ErrInvalid.
func (in Installation) Plan() (changes []Change, err error) {
	if _, err := os.Stat(in.Root + configFolder); err != nil && len(in.Sockets) > 0 {
		return nil, scstore.Hint(fmt.Errorf("libvirt's directory %s: %w", configFolder, scstore.ErrNotFound),
			"install libvirt first: apt install libvirt-daemon-system libvirt-clients")
	}
	for _, path := range []string{cmp.Or(in.Sockets...), in.Program} {
		if strings.ContainsAny(path, misread) {
			return nil, fmt.Errorf("the path %q has a character that AppArmor would misread: %w", path, scstore.ErrInvalid)
		}
	}
	for _, file := range append(in.appArmorFiles(), plannedFile{hookPath, 0o755, in.hook}) {
		path := in.Root + file.path
		old, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if c := (Change{path, file.content(old), file.mode}); !bytes.Equal(old, c.Content) || c.IsHook() && old != nil && !executable(path) {
			changes = append(changes, c)
		}
	}
	return changes, nil
}

func executable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&0o100 != 0
}

func (in Installation) hook([]byte) []byte {
	if len(in.Sockets) == 0 {
		return nil
	}
	argv := []string{in.Program, "--host", in.API, "libvirt", "hook"}
	for _, socket := range in.Sockets {
		argv = append(argv, "--socket", socket)
	}
	argv = shell.QuoteAll(argv)
	return fmt.Appendf(nil, script, argv[0], strings.Join(argv, " "))
}

// Apply makes the change. The file is replaced in one step, from outside the folder of the hooks, because libvirt may
// run anything in there at any time.
func (c Change) Apply() error {
	if c.Content == nil {
		return os.Remove(c.Path)
	}
	folder := filepath.Dir(c.Path)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	if c.IsHook() {
		folder = filepath.Dir(folder)
	}
	f, err := os.CreateTemp(folder, ".scstore-")
	if err != nil {
		return err
	}
	_, err = f.Write(c.Content)
	if err = errors.Join(err, f.Chmod(c.mode), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), c.Path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

var userSetting = regexp.MustCompile(`(?m)^[ \t]*user[ \t]*=[ \t]*["']([^"']+)["']`)

// QEMUUser returns the id of a user. Without a name it is the user of libvirt's qemu.conf, or else the usual one of
// Debian or Fedora. Errors: ErrNotFound.
func QEMUUser(root, name string) (uid int, err error) {
	names := []string{"libvirt-qemu", "qemu"}
	config, _ := os.ReadFile(root + configFolder + "/qemu.conf") // libvirt does not need it either
	if set := userSetting.FindSubmatch(config); name != "" {
		names = []string{name}
	} else if set != nil {
		names = []string{string(set[1])}
	}
	for _, name := range names {
		if u, err := user.Lookup(name); err == nil {
			name = u.Uid
		}
		if uid, err := strconv.Atoi(name); err == nil {
			return uid, nil
		}
	}
	return 0, scstore.Hint(fmt.Errorf("user %s: %w", strings.Join(names, " or "), scstore.ErrNotFound), "specify the user that QEMU runs as: scstore libvirt setup --user USER")
}

// Daemon returns the process of the running libvirt daemon, or nil.
func Daemon() *os.Process {
	for _, name := range daemons {
		text, _ := os.ReadFile("/run/" + name + ".pid") // without it there is no process 0 below
		pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		if comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(comm)) == name {
			p, _ := os.FindProcess(pid) // it does not fail on Linux
			return p
		}
	}
	return nil
}
