package e2e_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// rawDisk is an ext4 in a file.
type rawDisk struct {
	t             testing.TB
	file, mounted string
	options       string // of mount
}

func newRawDisk(t testing.TB, size, features, options string) *rawDisk {
	d := &rawDisk{t: t, file: filepath.Join(t.TempDir(), "fs"), mounted: t.TempDir(), options: "loop,noatime," + options}
	tool(t, "truncate", "-s", size, d.file)
	tool(t, "mkfs.ext4", "-q", "-O", features, "-E", "lazy_itable_init=0,lazy_journal_init=0", d.file)
	d.mount()
	t.Cleanup(func() { _, _ = e2e.Output(context.Background(), "umount", "--lazy", d.mounted) }) // It may be unmounted.
	return d
}

func (d *rawDisk) mount() { tool(d.t, "mount", "-o", d.options, d.file, d.mounted) }

// unmount makes the kernel forget the keys, as a reboot does, and returns the bytes of the disk.
func (d *rawDisk) unmount() []byte {
	testkit.Eventually(d.t, "nothing uses "+d.mounted, func() bool { return syscall.Unmount(d.mounted, 0) == nil })
	b, err := os.ReadFile(d.file)
	check(d.t, err)
	return b
}

// settingsFor writes a settings file for a data directory.
func settingsFor(t testing.TB, dir string) (path string) {
	path = filepath.Join(t.TempDir(), "scstore.yaml")
	check(t, os.WriteFile(path, []byte("# A comment of the user.\nlisten: 127.0.0.1:0\ndir: "+dir), 0o600))
	return path
}

func keyFile(t testing.TB, content string) (path string) {
	path = filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// setUpHost runs setup, and returns the recovery key that it prints.
func setUpHost(t testing.TB, settings string, flags ...string) (recoveryKey string) {
	t.Helper()
	printed := tool(t, append([]string{program, "--json", "setup", "--no-start", "--config", settings}, flags...)...)
	return decoded[struct {
		Key string `json:"recovery_key"`
	}](t, printed).Key
}

const dataKey = "a data key that nobody may find on a disk"

// The disk for temporary files is mounted with sync, so that it gets even files that exist only for a moment.
//
//test:slow
func TestEncryption_ADaysWorkLeavesNothingReadable(t *testing.T) {
	for _, encrypted := range []bool{true, false} {
		t.Run(fmt.Sprint("encrypted=", encrypted), func(t *testing.T) {
			data, temporary := newRawDisk(t, "2G", "encrypt", "async"), newRawDisk(t, "256M", "encrypt", "sync")
			d := &day{t: t, dir: data.mounted, settings: settingsFor(t, data.mounted), outside: t.TempDir(), planted: map[string][]byte{}}
			var neverStored map[string][]byte
			if encrypted {
				recoveryKey := setUpHost(t, d.settings, "--encrypt", "--data-key-file", keyFile(t, dataKey))
				secret, err := hex.DecodeString(strings.ReplaceAll(strings.TrimPrefix(recoveryKey, "scstore-recovery"), "-", ""))
				check(t, err)
				neverStored = map[string][]byte{"data key": []byte(dataKey), "recovery key": []byte(recoveryKey), "secret": secret}
			}
			bundle := d.work(temporary.mounted)
			everything := maps.Clone(d.planted)
			maps.Copy(everything, neverStored)
			var onData, inTemporary []string
			if !encrypted {
				onData, inTemporary = slices.Sorted(maps.Keys(d.planted)), []string{"import", "user data"}
			}
			differs(t, "readable on the data disk", readable(data.unmount(), everything), onData)
			differs(t, "readable in the temporary folder", readable(temporary.unmount(), everything), inTemporary)
			delete(everything, "name") // A bundle has names, and says so.
			differs(t, "readable in the support bundle", readable(bundle, everything), []string(nil))
		})
	}
}

func readable(haystack []byte, needles map[string][]byte) (found []string) {
	for _, name := range slices.Sorted(maps.Keys(needles)) {
		if bytes.Contains(haystack, needles[name]) {
			found = append(found, name)
		}
	}
	return found
}

// day uses a host in every way in which it stores a user's data or a key, and remembers something to search for of each.
type day struct {
	t                      *testing.T
	dir, settings, outside string
	host                   *e2e.Server
	planted                map[string][]byte
}

func (d *day) plant(name string) string {
	text := fmt.Sprintf("planted-%x", sha256.Sum256([]byte(name)))[:40]
	d.planted[name] = []byte(text)
	return text
}

// work returns the unpacked support bundle, and leaves the host and its guest killed.
func (d *day) work(temporary string) (bundle []byte) {
	t := d.t
	boot, err := fullShellFiles()
	check(t, err)
	mount := fusefstest.Folder(t, "")
	t.Cleanup(func() { _ = syscall.Unmount(mount, syscall.MNT_DETACH) })
	t.Setenv("TMPDIR", temporary)
	d.host = serve(t, d.dir, "--config", d.settings, "--mount", mount)
	store := ask[api.Status](t, d.host, "status").Dir
	t.Cleanup(func() { _ = e2e.KillMachines(store) }) // The disk may be unmounted.

	run(t, d.host, "image", "import", d.packedImage("import"), d.plant("name"))
	tool(t, "curl", "-fsS", "--unix-socket", filepath.Join(d.dir, "api.sock"), "-T", d.packedImage("upload"),
		"http://host/v1/images/up/file")
	tool(t, "sh", "-ec", `echo $1 >$0/file; sync $0/file`, mount, d.plant("file"))
	userData := filepath.Join(d.outside, "user-data")
	check(t, os.WriteFile(userData, []byte("#cloud-config\npassword: "+d.plant("user data")+"\n"), 0o600))
	run(t, d.host, append([]string{"vm", "create", "web", "--size", "64M", "--memory", "512M", "--tpm", "--user-data", userData},
		boot...)...)
	run(t, d.host, "vm", "start", "web")
	guest := attachConsole(t, d.dir, "web")
	guest.expect("@ready")
	guest.tpm(tpmDefine, "")
	guest.do(`echo %s | dd of=/dev/vda conv=fsync`, d.plant("guest's write"))
	run(t, d.host, "backup", "target", "add", "nas", filepath.Join(d.outside, "nas"), "--key-file", filepath.Join(d.outside, "backup.key"))
	run(t, d.host, "backup", "set", "/", "--to", "nas", "--keep", "30d")
	run(t, d.host, "backup", "now")

	check(t, d.host.Kill())
	d.host = serve(t, d.dir, "--config", d.settings, "--mount", mount)
	guest = attachConsole(t, d.dir, "web")
	guest.tpm(fmt.Sprintf(tpmWrite, "kept"), "")
	guest.do(`head -c 40 /dev/vda | grep %s && echo %s | dd of=/dev/vda seek=8 conv=fsync`, d.planted["guest's write"],
		d.plant("later write"))
	run(t, d.host, "vm", "snapshot", "web@noon")
	d.noteKeys(store)
	run(t, d.host, "support", filepath.Join(d.outside, "bundle.zip"))
	run(t, d.host, "umount", mount)
	check(t, d.host.Kill())
	check(t, e2e.KillMachines(store))
	return unzipped(t, filepath.Join(d.outside, "bundle.zip"))
}

// packedImage returns a compressed qcow2 file, which has to be unpacked before it can be read.
func (d *day) packedImage(name string) string {
	raw := filepath.Join(d.outside, name)
	check(d.t, os.WriteFile(raw, bytes.Repeat([]byte(d.plant(name)), mib)[:mib], 0o600))
	tool(d.t, "sh", "-ec", `qemu-img convert -f raw -O qcow2 $0 $0.qcow2; gzip $0.qcow2`, raw)
	return raw + ".qcow2.gz"
}

func (d *day) noteKeys(store string) {
	read := func(pattern string) []byte {
		paths, _ := filepath.Glob(pattern)
		if len(paths) != 1 {
			d.t.Fatalf("%s matches %v", pattern, paths)
		}
		b, err := os.ReadFile(paths[0])
		check(d.t, err)
		return b
	}
	for name, file := range map[string]string{"authority's key": "authority.key", "host's key": "host.pem"} {
		_, key, _ := bytes.Cut(read(filepath.Join(store, "keys", file)), []byte("PRIVATE KEY-----\n"))
		d.planted[name] = bytes.Fields(key)[1] // The first line is the same in all such keys.
	}
	words := bytes.Fields(read(filepath.Join(d.outside, "backup.key")))
	key, err := hex.DecodeString(string(words[len(words)-1]))
	check(d.t, err)
	d.planted["backup key"] = []byte(strings.ReplaceAll(fmt.Sprintf("%d", key), " ", ",")) // The log has it in JSON.
	variety := func(b []byte) int { return len(slices.Compact(slices.Sorted(slices.Values(b)))) }
	pieces := slices.Collect(slices.Chunk(read(filepath.Join(store, "vms/*/tpm/*.permall")), 32))
	d.planted["TPM's seeds"] = slices.MaxFunc(pieces, func(a, b []byte) int { return variety(a) - variety(b) })
}

func unzipped(t testing.TB, path string) []byte {
	archive, err := zip.OpenReader(path)
	check(t, err)
	defer archive.Close()
	var all bytes.Buffer
	for _, file := range archive.File {
		r, err := file.Open()
		check(t, err)
		_, err = io.Copy(&all, r)
		check(t, err)
	}
	return all.Bytes()
}

// fingerprint returns a digest of the bytes of a mounted disk.
func (d *rawDisk) fingerprint() [sha256.Size]byte {
	tool(d.t, "mount", "-o", "remount,ro", d.mounted)
	defer tool(d.t, "mount", "-o", "remount,rw", d.mounted)
	b, err := os.ReadFile(d.file)
	check(d.t, err)
	const superblockEnd = 4096 // It counts the mounts.
	return sha256.Sum256(b[superblockEnd:])
}

//test:slow
func TestEncryption_AHostStartsOnlyWithItsKey(t *testing.T) {
	t.Parallel()
	disk := newRawDisk(t, "600M", "encrypt,^has_journal", "async") // A journal would change with each mount.
	dir, key, other := filepath.Join(disk.mounted, "data"), keyFile(t, dataKey+"\n"), keyFile(t, "the key of another host")
	settings := settingsFor(t, dir)
	if _, err := toolError(t, "sh", "-c", `"$@" >/dev/full`, "sh", program, "setup", "--no-start", "--config", settings,
		"--encrypt", "--data-key-file", key); err == nil {
		t.Error("setup has succeeded without printing the recovery key")
	}
	recoveryKey := setUpHost(t, settings, "--encrypt", "--data-key-file", key)
	differs(t, "the recovery key of a repeated setup", setUpHost(t, settings, "--encrypt", "--data-key-file", key), "")
	s, written := serve(t, dir, "--config", settings), &chain{blocks: 256}
	run(t, s, "volume", "create", "disk", "--size", "1M")
	written.writeAll(t, s.URL("disk"), 100)
	check(t, s.Stop())

	for _, state := range []string{"unlocked", "locked"} {
		before := disk.fingerprint()
		for want, args := range map[string][]string{
			"the same each time":   {"setup", "--no-start", "--config", settings, "--data-key-command", "date +%N; cat " + key},
			"that it is to open":   {"setup", "--no-start", "--config", settings, "--data-key-command", "cat " + dir + "/store.json"},
			"no key was given":     {"serve", "--dir", dir},
			"the key is wrong":     {"serve", "--config", settings, "--data-key-command", "cat " + other},
			"not found":            {"serve", "--dir", dir, "--data-key-file", key + ".gone"},
			"the vault is sealed":  {"serve", "--dir", dir, "--data-key-command", "echo the vault is sealed >&2; exit 1"},
			"want at least 16":     {"serve", "--dir", dir, "--data-key-command", "true"},
			"enter the recovery":   {"setup", "--no-start", "--config", settingsFor(t, dir), "--data-key-file", other},
			"is empty or missing":  {"serve", "--dir", filepath.Join(disk.mounted, "new"), "--data-key-file", key},
			"only an empty data":   {"setup", "--no-start", "--config", settingsFor(t, disk.mounted), "--encrypt", "--data-key-file", key},
			"a file and a command": {"serve", "--dir", dir, "--data-key-file", key, "--data-key-command", "cat " + key},
		} {
			if _, err := toolError(t, append([]string{"timeout", "60", program}, args...)...); err == nil ||
				!strings.Contains(err.Error(), want) {
				t.Errorf("%s, %v: got %v, want a refusal with %q", state, args, err, want)
			}
		}
		if disk.fingerprint() != before {
			t.Errorf("the refusals have changed the %s disk", state)
		}
		disk.unmount()
		disk.mount()
	}
	if _, err := toolError(t, program, "doctor", "--dir", dir); err == nil || !strings.Contains(err.Error(), "encrypted and locked") {
		t.Errorf("doctor of a locked directory: %v", err)
	}
	tool(t, program, "serve", "--check", "--config", settings)
	tool(t, program, "doctor", "--dir", dir)

	s = serve(t, dir, "--config", settings)
	check(t, os.Rename(key, key+".away"))
	if status := run(t, s, "status"); !strings.Contains(status, "would fail to restart") {
		t.Errorf("without the file of the key:\n%s", status)
	}
	check(t, os.Rename(key+".away", key))
	setUpHost(t, settings, "--encrypt", "--data-key-command", "cat "+other)
	if status := run(t, s, "status"); strings.Contains(status, "restart") {
		t.Errorf("after the key was changed under a running host:\n%s", status)
	}
	hosts := ask[struct{ Hosts []api.Peer }](t, s, "host", "ls").Hosts
	differs(t, "the encryption in the list of hosts", hosts[0].Encryption, api.EncryptionFscrypt)
	check(t, s.Stop())
	if _, err := toolError(t, program, "serve", "--check", "--dir", dir, "--data-key-file", key); err == nil {
		t.Error("the former key still opens the directory")
	}
	for _, flags := range [][]string{{"--config", settings}, {"--data-key-file", keyFile(t, "recovery key  "+recoveryKey+"\r\n")}} {
		disk.unmount()
		disk.mount()
		s = serve(t, dir, flags...)
		written.expect(t, s.URL("disk"), written.acked, written.acked)
		check(t, s.Stop())
	}
}

func TestEncryption_AFileSystemWithoutItIsRefusedWithTheRemedy(t *testing.T) {
	t.Parallel()
	disk := newRawDisk(t, "64M", "^encrypt", "async")
	settings := settingsFor(t, filepath.Join(disk.mounted, "data"))
	before := tool(t, "sh", "-c", "cat $0; ls -A $0* $1", settings, disk.mounted)
	_, err := toolError(t, program, "setup", "--no-start", "--config", settings, "--encrypt", "--data-key-file", keyFile(t, dataKey))
	if exitCode(err) != exitInvalid || !regexp.MustCompile(`tune2fs -O encrypt /dev/loop.*LUKS`).MatchString(err.Error()) {
		t.Errorf("got %v", err)
	}
	differs(t, "the settings and the disk", tool(t, "sh", "-c", "cat $0; ls -A $0* $1", settings, disk.mounted), before)
}
