package host

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"path"
	"strings"
	"testing"

	"scstore"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/confine"
	"scstore/internal/storage/files"
	"scstore/internal/storage/mount"
	"scstore/internal/storage/replica"
	"scstore/nbd"
)

var errOtherBytes = errors.New("the user has got other bytes")

// diskUser is a user with an open disk. All bytes of a block have one value.
type diskUser struct {
	expect func(block int64, value byte) error // errOtherBytes, or the error of the read
	write  func(block int64, value byte) error // nil for a kind that never writes
}

func readerOf(readAt func(p []byte, off int64) error) diskUser {
	return diskUser{expect: func(block int64, value byte) error {
		got := make([]byte, scstore.BlockSize)
		if err := readAt(got, block*scstore.BlockSize); err != nil || bytes.Equal(got, fill(value, len(got))) {
			return err
		}
		return errOtherBytes
	}}
}

func nbdUser(t *testing.T, h running, export string) diskUser {
	c := h.dial(t, export)
	u := readerOf(func(p []byte, off int64) error { return c.ReadAt(t.Context(), p, off) })
	u.write = func(block int64, value byte) error {
		return c.WriteAt(t.Context(), fill(value, scstore.BlockSize), block*scstore.BlockSize, nbd.CmdFlagFUA)
	}
	return u
}

// guestOptions make a QEMU one of the kinds that a host tells apart by their command lines. A real device needs a module
// in the kernel; like QEMU, it connects again by name.
var guestOptions = map[api.UserKind]string{
	api.UserDomain: "-name guest=web -uuid 6d1f7c0e-3b1a-4c57-9a52-0d3f8e2b7a11",
	api.UserDevice: "-name nbd -name attach -name /dev/nbd0",
}

// qemuUser starts a QEMU whose monitor reads and writes in place of a guest.
func qemuUser(t *testing.T, h running, kind api.UserKind, export string, writes bool) diskUser {
	disk := fmt.Sprintf(`{"driver":"nbd","node-name":"disk","server":{"type":"unix","path":%q},"export":%q,"read-only":%t,"reconnect-delay":2}`, h.o.nbdAddr.Address, export, !writes)
	cmd := exec.CommandContext(t.Context(), "qemu-system-x86_64", append(strings.Fields(guestOptions[kind]), "-M", "none", "-nodefaults", "-display", "none", "-monitor", "stdio", "-blockdev", disk)...)
	in, out := sure(cmd.StdinPipe())(t), bufio.NewReader(sure(cmd.StdoutPipe())(t))
	cmd.Stderr = t.Output()
	sure(0, confine.StartHelper(cmd, nil))(t)
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	answer := func() (said string) {
		for !strings.HasSuffix(said, "(qemu)") {
			said += sure(out.ReadString(')'))(t)
		}
		return said
	}
	request := func(verb string) func(int64, byte) error {
		return func(block int64, value byte) error {
			fmt.Fprintf(in, "qemu-io disk \"%s -P %d %d 4096\"\n", verb, value, block*scstore.BlockSize)
			switch _, said, _ := strings.Cut(answer(), "\n"); {
			case strings.Contains(said, "Pattern verification failed"):
				return errOtherBytes
			case !strings.Contains(said, "4096/4096 bytes"):
				return errors.New(said)
			}
			return nil
		}
	}
	answer()
	return diskUser{request("read"), request("write")}
}

func inodeIn(t *testing.T, m mount.Files, name string) fusefs.ID {
	id := m.Root()
	for part := range strings.SplitSeq(path.Clean(name), "/") {
		id = sure(m.Lookup(t.Context(), id, part))(t).ID
	}
	return id
}

func mountUser(t *testing.T, m mount.Files, name string, writes bool) diskUser {
	if volume, snapshot, _ := strings.Cut(name, "@"); snapshot == "old" {
		name = files.PastPaths(volume, snapshot)[0]
	} else if snapshot != "" {
		name = files.PastPaths(volume, snapshot)[1]
	}
	file := sure(m.Open(t.Context(), inodeIn(t, m, name), writes))(t)
	t.Cleanup(func() { _ = file.Close() }) // it may have lost its volume
	u := readerOf(func(p []byte, off int64) error { return errOf(file.ReadAt(t.Context(), p, off)) })
	u.write = func(block int64, value byte) error {
		return errors.Join(file.WriteAt(t.Context(), fill(value, scstore.BlockSize), block*scstore.BlockSize), file.Sync(t.Context()))
	}
	return u
}

func exportUser(t *testing.T, h running, kind api.Kind, name string) diskUser {
	source := sure(h.OpenSource(t.Context(), kind, name))(t)
	t.Cleanup(func() { _ = source.Close() }) // as above
	return readerOf(func(p []byte, off int64) error { return errOf(source.ReadAt(p, off, nil)) })
}

// backupUser holds a volume as a running backup does.
func backupUser(t *testing.T, h running, id scstore.VolumeID) diskUser {
	at := sure(replica.Advancer{Set: h.replicas}.Present(t.Context(), id))(t)
	x := sure(replica.OpenExport(h.replicas, id, at))(t)
	t.Cleanup(x.Close)
	return readerOf(func(p []byte, off int64) error { return x.Read(scstore.BlockIndex(off/scstore.BlockSize), p) })
}

func errOf[T any](_ T, err error) error { return err }
