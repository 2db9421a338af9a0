package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/testkit"
)

// wantAccess compares the mode, the owner and the group of a file, as in "600 0:0".
func wantAccess(t *testing.T, file, want string) {
	t.Helper()
	if got := strings.TrimSpace(tool(t, "stat", "-c", "%a %u:%g", file)); got != want {
		t.Errorf("%s has %s, want %s", file, got, want)
	}
}

func TestMount_ACopyIsNoMorePublicThanItsSource(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	outside := t.TempDir()
	do := func(lines ...string) {
		t.Helper()
		for _, line := range lines {
			run(t, s, strings.Fields(line)...)
		}
	}
	write := func(name string, mode os.FileMode) {
		t.Helper()
		file := filepath.Join(at, name)
		check(t, os.WriteFile(file, bootSector(), 0o600))
		check(t, os.Chown(file, 1001, 1002))
		check(t, os.Chmod(file, mode))
		do("volume snapshot "+name+"@one", "backup now "+name+" --to nas")
	}
	do("backup target add nas "+outside+"/target --key-file "+outside+"/key", "history set / --keep 1d")

	for name, mode := range map[string]os.FileMode{"600": 0o600, "640": 0o640, "755": 0o755 | os.ModeSetuid} {
		write(name, mode)
		do("volume clone "+name+"@one "+name+".clone", "backup restore "+name+" --from nas --as "+name+".restored",
			"volume export "+name+" "+outside+"/"+name, "vm create vm"+name+" --image "+name+"@one --memory 32M")
		wantAccess(t, at+"/"+name+".clone", name+" 0:0")
		wantAccess(t, at+"/"+name+".restored", name+" 1001:1002")
		wantAccess(t, outside+"/"+name, "600 0:0")
		wantAccess(t, at+"/vm"+name, "600 0:0")
	}

	do("image import " + outside + "/600 image")
	wantAccess(t, at+"/image", "600 0:0")
	check(t, os.Chmod(at+"/image", 0o644))
	do("volume create disk --from image")
	wantAccess(t, at+"/disk", "600 0:0")

	// Only its folder keeps others from this file.
	check(t, os.Mkdir(at+"/home", 0o700))
	check(t, os.Chown(at+"/home", 1001, 1002))
	write("home/file", 0o644)
	do("volume clone home/file@one home/clone", "volume clone home/file@one public/clone",
		"backup restore home/file --from nas --as public/restored")
	write("home/removed", 0o644)
	do("volume rm home/removed@one", "volume rm home/removed", "volume undelete home/removed --as public/undeleted")
	wantAccess(t, at+"/home/clone", "644 0:0")
	wantAccess(t, at+"/public/clone", "600 0:0")
	wantAccess(t, at+"/public/restored", "600 1001:1002")
	wantAccess(t, at+"/public/undeleted", "600 1001:1002")
	tool(t, "rm", "-r", at+"/home")
	do("backup restore home/file --from nas")
	wantAccess(t, at+"/home", "700 1001:1002")
	wantAccess(t, at+"/home/file", "644 1001:1002")
}

func TestMount_SnapshotsHaveThePermissionsOfTheirFile(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	folder := sub(t, at, "folder")
	check(t, os.WriteFile(folder+"/file", []byte(secret), 0o600))
	check(t, os.Chmod(folder+"/file", 0o644))
	run(t, s, "volume", "snapshot", "folder/file@one")
	snapshot := folder + "/.snapshots/file@one"
	if got := runAs(t, nobody, "cat", snapshot); got != secret {
		t.Fatalf("the snapshot of a public file has %q", got)
	}
	open, err := os.Open(snapshot) // so the kernel needs no lookup to ask for its attributes
	check(t, err)
	defer open.Close()
	check(t, os.Chmod(folder+"/file", 0o600))
	check(t, os.Chmod(folder, 0o711))
	testkit.Eventually(t, "the snapshot is as private as its file", func() bool {
		info, err := open.Stat()
		return err == nil && info.Mode().Perm() == 0o600
	})
	testkit.Eventually(t, "a user without rights can neither read nor list it", func() bool {
		return runAs(t, nobody, "cat", snapshot) == "" && runAs(t, nobody, "ls", folder+"/.snapshots") == ""
	})
}
