package encryption

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/cluster/listing"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newDisk mounts an ext4 that can encrypt. After remount the kernel has none of its keys. Only root can do this.
func newDisk(t *testing.T) (mountPoint string, remount func()) {
	mountPoint = t.TempDir()
	file := mountPoint + ".raw"
	script := func(text string) {
		if said, err := exec.CommandContext(context.Background(), "sh", "-ec", text, file, mountPoint).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", text, err, said)
		}
	}
	script("truncate -s 32M $0; mkfs.ext4 -q -b 4096 -O encrypt $0; mount -o loop $0 $1")
	t.Cleanup(func() { script("umount $1") })
	return mountPoint, func() { script("umount $1; mount -o loop $0 $1") }
}

func published() error { return nil }

func opens(t *testing.T, dir string, key Key) bool {
	t.Helper()
	d, err := Find(dir)
	noError(t, err)
	_, err = d.Open(key)
	if err != nil && !errors.Is(err, ErrWrongKey) {
		t.Fatal(err)
	}
	return err == nil
}

func TestCreate_EncryptsADirectoryOrTheInsideOfAMountPoint(t *testing.T) {
	for below, want := range map[string]string{"new/data": "new/data", "": innerName} {
		disk, remount := newDisk(t)
		dir, key := filepath.Join(disk, below), Key("sixteen bytes or more")
		_, err := Create(dir, key, published)
		noError(t, err)
		store := Resolve(dir)
		if store != filepath.Join(disk, want) || Of(dir) != listing.Fscrypt {
			t.Errorf("the store of %s is in %s", dir, store)
		}
		noError(t, os.WriteFile(filepath.Join(store, "file"), []byte("text"), 0o600))
		remount()
		if _, err := os.ReadFile(filepath.Join(store, "file")); err == nil || CheckUnlocked(store) == nil {
			t.Fatal("the directory is readable without its key")
		}
		noError(t, Unlock(t.Context(), dir, Source{Command: fmt.Sprintf(`printf '\357\273\277%s\r\n'`, []byte(key))}))
		if got, err := os.ReadFile(filepath.Join(store, "file")); string(got) != "text" || CheckUnlocked(store) != nil {
			t.Errorf("read %q, %v", got, err)
		}
	}
}

func TestCreate_CanBeRepeatedAfterAnInterruption(t *testing.T) {
	disk, _ := newDisk(t)
	first, second := Key("the key of the first attempt"), Key("the key of the second attempt")
	if _, err := Create(disk, first, func() error { return scstore.ErrNoSpace }); !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatal(err)
	}
	_, err := Create(disk, second, published)
	noError(t, err)
	if opens(t, disk, first) || !opens(t, disk, second) {
		t.Error("another key than the last one opens the directory")
	}
}

func TestChangeKey_LeavesAKeyThatOpensAtEveryMoment(t *testing.T) {
	disk, _ := newDisk(t)
	old, next := Key("the key that is in force"), Key("the key that follows it")
	secret, err := Create(disk, old, published)
	noError(t, err)
	change := func(publish func() error) error {
		d, err := Find(disk)
		noError(t, err)
		return d.ChangeKey(secret, next, publish)
	}
	for range maxSlots + 1 {
		if change(func() error { return scstore.ErrNoSpace }) == nil {
			t.Fatal("a change has succeeded without its last step")
		}
	}
	if !opens(t, disk, old) || !opens(t, disk, next) {
		t.Error("after interrupted changes, one of the keys does not open the directory")
	}
	noError(t, change(published))
	if opens(t, disk, old) || !opens(t, disk, next) || !opens(t, disk, Key(secret.RecoveryKey())) {
		t.Error("after the change, the new key and the recovery key are not the only ones")
	}
}

func TestEraseJournal_LeavesNoSlotOfAFormerKeyOnTheDisk(t *testing.T) {
	disk, remount := newDisk(t)
	secret, err := Create(disk, Key("the key that has leaked"), published)
	noError(t, err)
	d, err := Find(disk)
	noError(t, err)
	former := d.slots[0]
	onDisk := func() bool {
		remount()
		raw, err := os.ReadFile(disk + ".raw")
		noError(t, err)
		return bytes.Contains(raw, former[:])
	}
	noError(t, d.ChangeKey(secret, Key("the key that follows it"), published))
	if !onDisk() {
		t.Log("this kernel has left no copy in the journal")
	}
	noError(t, d.EraseJournal())
	if onDisk() {
		t.Error("the former key still opens the disk")
	}
}

func TestSource_ACommandWithoutOutputMayWorkNextTime(t *testing.T) {
	_, err := Source{Command: "{ echo no route to the vault >&2; false; } | cat"}.Read(t.Context())
	if !errors.Is(err, scstore.ErrUnreachable) || !strings.Contains(err.Error(), "no route to the vault") {
		t.Errorf("got %v", err)
	}
}

func TestUnlock_LeavesADirectoryOfAnotherToolAlone(t *testing.T) {
	disk, _ := newDisk(t)
	_, err := Create(disk, Key("sixteen bytes or more"), published)
	noError(t, err)
	below := filepath.Join(Resolve(disk), "below") // It inherits the policy, and has no slots.
	noError(t, os.Mkdir(below, 0o700))
	noError(t, Unlock(t.Context(), below, Source{}))
}

// Directories in use depend on these values, so they must never change.
func TestSecret_KeepsItsDerivations(t *testing.T) {
	secret := Secret{1, 2, 3, 31: 0xff}
	stored, err := hex.DecodeString("0182921f8cb4f34796befe505ad7c618991608b4f8671f81e985f3cb4ba1a050ea4a1a8e9a0e0c" +
		"db163bdd651b906bf6714c8e00e5528328639aae8afdcb19b7da12b8c44087e0cebacd42930a")
	noError(t, err)
	got, ok := slot(stored).unwrap(Key(" a stored data key\n"))
	if id := fmt.Sprintf("%x", secret.masterKey().id()); !ok || got != secret || id != "f7bcef7477d3dd6ebf494285b241c794" {
		t.Errorf("the stored slot opens: %v; the identifier is %s", ok, id)
	}
	if shown := fmt.Sprintf("%v %#v %s", secret, Key("a key"), secret); strings.Count(shown, "(hidden)") != 3 {
		t.Errorf("a message shows %s", shown)
	}
}

func FuzzFindRecoveryKeys(f *testing.F) {
	f.Add([]byte("host  ams1\nrecovery key   "), []byte{1, 2, 3})
	f.Add([]byte("\ufeff"), []byte{0xff})
	f.Fuzz(func(t *testing.T, before, seed []byte) {
		findRecoveryKeys(before)
		var secret Secret
		copy(secret[:], seed)
		key := secret.RecoveryKey()
		for _, saved := range []string{key, strings.ToUpper(key) + "\r\n", key[:44] + "\n  " + key[44:]} {
			if !slices.Contains(findRecoveryKeys(fmt.Appendf(nil, "%q\n%s", before, saved)), secret) {
				t.Errorf("%q is not recognized", saved)
			}
		}
	})
}

func TestSysfs_SaysEncryptedOnlyIfEveryDriveIsBehindDMCrypt(t *testing.T) {
	root := t.TempDir()
	link := func(to, from string) {
		noError(t, os.MkdirAll(filepath.Dir(filepath.Join(root, from)), 0o700))
		noError(t, os.Symlink(filepath.Join(root, "block", to), filepath.Join(root, from)))
	}
	for _, d := range []struct {
		name, file, content string
		below               []string
		want                bool
	}{
		{name: "drive"},
		{name: "drive/part", file: "partition"},
		{"luks", "dm/uuid", "CRYPT-LUKS2-1-data", []string{"drive/part"}, true},
		{"luks/part", "partition", "", nil, true},
		{"integrity", "dm/uuid", "CRYPT-INTEGRITY-data", []string{"drive"}, false},
		{"lvm", "dm/uuid", "LVM-1", []string{"luks"}, true},
		{"mirror", "md/level", "raid1", []string{"luks", "drive"}, false},
	} {
		file := filepath.Join(root, "block", d.name, d.file+map[bool]string{true: "size"}[d.file == ""])
		noError(t, os.MkdirAll(filepath.Dir(file), 0o700))
		noError(t, os.WriteFile(file, []byte(d.content), 0o600))
		for _, lower := range d.below {
			link(lower, filepath.Join("block", d.name, "slaves", filepath.Base(lower)))
		}
		number := strings.ReplaceAll(d.name, "/", ":")
		link(d.name, "dev/block/"+number)
		if got := sysfs(root).encrypts(mount{device: number}); got != d.want {
			t.Errorf("%s: got %v", d.name, got)
		}
	}
	source := filepath.Join(root, "block/luks")
	link("luks", "fs/btrfs/1/devices/luks")
	alone := sysfs(root).encrypts(mount{fileSystem: "btrfs", source: source})
	link("drive", "fs/btrfs/1/devices/drive")
	if !alone || sysfs(root).encrypts(mount{fileSystem: "btrfs", source: source}) {
		t.Error("Btrfs counts as encrypted by another rule than that all its devices are")
	}
}
