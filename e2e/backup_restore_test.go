package e2e_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// backupTarget returns the command that adds a folder in a directory as the target nas.
func backupTarget(dir string, flags ...string) []string {
	return append([]string{"backup", "target", "add", "nas", filepath.Join(dir, "target"), "--key-file", filepath.Join(dir, "key")}, flags...)
}

func answerOf[T any](t testing.TB, s *e2e.Server, args ...string) (out T) {
	t.Helper()
	check(t, json.Unmarshal([]byte(run(t, s, append(args, "--json")...)), &out))
	return out
}

func restoring(t testing.TB, s *e2e.Server) bool {
	t.Helper()
	return len(answerOf[api.BackupStatus](t, s, "backup", "ls").Restores) > 0
}

func contentOf(t testing.TB, s *e2e.Server, volume string) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "disk.raw")
	run(t, s, "volume", "export", volume, path)
	content, err := os.ReadFile(path)
	check(t, errors.Join(err, os.Remove(path)))
	return content
}

func writeAt(t testing.TB, s *e2e.Server, volume string, p []byte, offset int64) {
	t.Helper()
	c := dial(t, s.URL(volume))
	check(t, errors.Join(c.WriteAt(t.Context(), p, offset, 0), c.Flush(t.Context()), c.Close()))
}

// The cap keeps the restore from ending, and does not hold for the guest's reads.
//
//test:slow
func TestBackup_AGuestRunsOnANewHostThatIsKilledDuringTheRestore(t *testing.T) {
	t.Parallel()
	const findDisk = `d=/dev/$(grep -lx %s /sys/block/vd?/serial | cut -d/ -f4)`
	s, do := fullVM(t, "--tpm --firmware uefi --disk-bus virtio")
	outside, data := t.TempDir(), random(192*mib, 1)
	at(t, s, "a", "volume", "create", "data", "--size", "192M")
	for i := 0; i < len(data); i += 16 * mib {
		writeAt(t, s.Host("a"), "data", data[i:i+16*mib], int64(i))
	}
	do("net", "create", "first", "--subnet", "10.31.0.0/24")
	do("net", "create", "second", "--subnet", "10.32.0.0/24")
	do("vm", "attach", "web", "data")
	do("vm", "set", "web", "--net", "second")
	guest, before := booted(t, s, "a", "web", "vm", "start"), vmInfo(t, do, "web")
	serial := before.Disks[slices.IndexFunc(before.Disks, func(d api.VMDisk) bool { return d.Volume == "data" })].Serial
	mac := answerOf[api.Network](t, s.Host("a"), "net", "info", "second").Ports[0].MAC
	write := func(text string, offset int) {
		guest.do(findDisk+`; printf %s | dd of=$d bs=1 seek=%d conv=fsync`, serial, text, offset)
		copy(data[offset:], text)
	}
	guest.tpm(tpmDefine, "")
	guest.tpm(fmt.Sprintf(tpmWrite, "kept"), "")
	write("before-the-backup", 190*mib)
	do(backupTarget(outside)...)
	do("backup", "now", "web", "--to", "nas")
	for _, site := range s.Names() {
		check(t, errors.Join(s.Kill(site), e2e.KillMachines(s.Folder(site)), os.RemoveAll(s.Folder(site))))
	}

	dir := filepath.Join(t.TempDir(), "new")
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	host := serve(t, dir)
	run(t, host, backupTarget(outside, "--bandwidth", "100K")...)
	run(t, host, "backup", "restore", "web", "--from", "nas", "--start")
	examine := func() {
		guest = attachConsole(t, dir, "web")
		guest.expect("@ready")
		guest.tpm(tpmRead, "kept")
		guest.do(`grep -qx %s /sys/class/net/*/address`, mac)
		guest.do(findDisk+`; dd if=$d bs=1M skip=189 iflag=direct | sha256sum | grep %x`, serial, sha256.Sum256(data[189*mib:]))
	}
	examine()
	write("into-a-fetched-block", 191*mib+7)
	if write("into-a-missing-block", 150*mib+7); !restoring(t, host) {
		t.Fatal("the restore is over")
	}
	check(t, errors.Join(host.Kill(), e2e.KillMachines(dir)))

	host = serve(t, dir)
	run(t, host, "vm", "stop", "--force", "web")
	run(t, host, "vm", "start", "web")
	examine()
	run(t, host, "backup", "target", "set", "nas", "--bandwidth", "0")
	testkit.Eventually(t, "the restore is complete", func() bool { return !restoring(t, host) })
	if check(t, os.RemoveAll(outside)); !bytes.Equal(contentOf(t, host, "data"), data) {
		t.Error("the disk has other bytes")
	}
}

// Package archive kills the writer and the pruner at each of their requests. These are the steps around those.
//
//test:slow
func TestBackup_AnotherHostTakesOverAfterAKillAtEachStep(t *testing.T) {
	t.Parallel()
	binary, points := filepath.Join(t.TempDir(), "scstore"), t.TempDir()
	check(t, build(binary, "-tags=failpoints"))
	s := openSites(t, e2e.SitesOptions{Binary: binary, RTT: 10 * time.Millisecond, Env: func(string) []string { return []string{"SCSTORE_FAILPOINTS=" + points} }})
	threeVote(t, s)
	owner, other, versions := "a", "b", [][]byte{random(8*mib, 1)}
	change := func() { // each version has its number in its first byte
		next := slices.Clone(versions[len(versions)-1])
		copy(next, append([]byte{byte(len(versions))}, random(64<<10-1, uint64(len(versions)))...))
		writeAt(t, s.Host(owner), "v", next[:64<<10], 0)
		versions = append(versions, next)
	}
	at(t, s, "a", "volume", "create", "v", "--size", "8M")
	writeAt(t, s.Host("a"), "v", versions[0], 0)
	change()
	at(t, s, "a", "placement", "set", "v", "--replicas", "a,b", "--mode", "sync", "--failover", "auto", "--lease", "5s")
	at(t, s, "c", backupTarget(t.TempDir())...)
	at(t, s, "c", "backup", "set", "v", "--to", "nas", "--keep", "1s", "--every", "1d")
	at(t, s, "c", "backup", "now")
	for _, point := range []string{"backup:sealed", "backup:written", "backup:committed", "backup:pruned"} {
		step := strings.TrimPrefix(point, "backup:")
		waitVolume(t, s, owner, "v", func(w api.Where) bool { return w.IfLost != nil && w.IfLost.Site.Outcome == api.OutcomeTakenOver })
		check(t, os.WriteFile(filepath.Join(points, point), []byte("kill"), 0o600))
		testkit.Eventually(t, "the owner is killed when it has "+step, func() bool {
			change()
			_, err := s.Run(t.Context(), owner, "backup", "now")
			return err != nil
		})
		ends(t, s, owner, time.Minute)
		owner, other = other, owner
		waitVolume(t, s, owner, "v", func(w api.Where) bool { return w.Owner == e2e.HostName(owner) && w.Here == "owner" })
		change()
		if b := answerOf[api.BackupReport](t, s.Host("c"), "backup", "now").Backups[0]; b.ReadBytes > mib {
			t.Errorf("after %s, the new owner has read %d bytes", step, b.ReadBytes)
		}
		var got []byte
		for _, b := range answerOf[api.BackupList](t, s.Host("c"), "backup", "ls", "v").Series[0].Backups {
			at(t, s, "c", "backup", "restore", "v", "--from", "nas", "--id", b.ID, "--as", step+b.ID, "--wait")
			if got = contentOf(t, s.Host("c"), step+b.ID); !bytes.Equal(got, versions[got[0]]) {
				t.Errorf("after %s, the backup of %v is no version of the volume", step, b.At)
			}
		}
		if int(got[0]) != len(versions)-1 {
			t.Errorf("after %s, the newest backup has version %d of %d", step, got[0], len(versions)-1)
		}
		check(t, errors.Join(s.Start(t.Context(), other), s.WaitReady(t.Context(), other)))
	}
	at(t, s, "c", "backup", "verify")
}

// The disk has room for the volume, but not for it and the content of its last backup.
//
//test:slow
func TestBackup_GivesWayToAGuestWhileItsTargetIsDownOrSlow(t *testing.T) {
	t.Parallel()
	const size, chunk = 800 * mib, 16 * mib
	host, outside := serve(t, filepath.Join(smallDisk(t, "1600M"), "store")), t.TempDir()
	overwrite := func(seed uint64) []byte {
		t.Helper()
		p := random(chunk, seed)
		for offset := int64(0); offset < size; offset += chunk {
			writeAt(t, host, "v", p, offset)
		}
		return p
	}
	run(t, host, "volume", "create", "v", "--size", fmt.Sprint(size))
	overwrite(1)
	run(t, host, backupTarget(outside)...)
	run(t, host, "backup", "set", "v", "--to", "nas", "--keep", "1s", "--every", "1s")
	run(t, host, "backup", "now")
	check(t, os.Rename(outside+"/target", outside+"/away"))
	overwrite(2)
	check(t, os.Rename(outside+"/away", outside+"/target"))
	run(t, host, "backup", "target", "set", "nas", "--bandwidth", "1M")
	testkit.Eventually(t, "a backup runs", func() bool { return answerOf[api.BackupStatus](t, host, "backup", "ls").Subjects[0].Progress != nil })
	last := overwrite(3)
	run(t, host, "backup", "target", "set", "nas", "--bandwidth", "0")
	run(t, host, "backup", "now")
	run(t, host, "backup", "restore", "v", "--from", "nas", "--as", "too-large")
	if !bytes.Equal(contentOf(t, host, "too-large"), bytes.Repeat(last, size/chunk)) {
		t.Error("the backup has other bytes")
	}
	overwrite(4)
}

// The backups of each format are stored data. testdata/backups/make has made them.
func TestBackup_TheFirstFormatRestores(t *testing.T) {
	t.Parallel()
	outside := t.TempDir()
	tool(t, "tar", "-C", outside, "-xzf", "testdata/backups/format-1.tar.gz")
	host := serve(t, filepath.Join(t.TempDir(), "store"))
	fails(t, host, 19, []string{"wrong key"}, "backup", "target", "add", "nas", outside+"/target", "--key-file", outside+"/mistyped")
	run(t, host, backupTarget(outside)...)
	run(t, host, "backup", "verify")
	run(t, host, "backup", "restore", "--settings", "--from", "nas")
	first := answerOf[api.BackupList](t, host, "backup", "ls", "prod/web").Series[0].Backups[0]
	run(t, host, "backup", "restore", "prod/web", "--from", "nas")
	run(t, host, "backup", "restore", "prod/web", "--from", "nas", "--volume", "--as", "first", "--id", first.ID)
	expected, err := os.ReadFile(outside + "/expected")
	check(t, err)
	for line := range strings.Lines(string(expected)) {
		want, command, _ := strings.Cut(strings.TrimSpace(line), "\t")
		got := ""
		if volume, isSum := strings.CutPrefix(command, "sha256 "); isSum {
			got = fmt.Sprintf("%x", sha256.Sum256(contentOf(t, host, volume)))
		} else {
			got = run(t, host, strings.Fields(command)...)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: want %s in %s", command, want, got)
		}
	}
}

func TestBackup_FilesThatWereJustWrittenThroughTheMount(t *testing.T) {
	t.Parallel()
	mount := t.TempDir()
	host := serve(t, filepath.Join(t.TempDir(), "store"))
	run(t, host, backupTarget(t.TempDir())...)
	run(t, host, "mount", mount)
	defer run(t, host, "umount", mount)
	for i, asked := range []string{"0", "/", "2", "/"} {
		name, content := fmt.Sprint(i), random(1+i*100_001, 1)
		check(t, os.WriteFile(filepath.Join(mount, name), content, 0o600))
		run(t, host, "backup", "now", asked, "--to", "nas")
		run(t, host, "backup", "restore", name, "--from", "nas", "--as", name+".restored", "--wait")
		if got, err := os.ReadFile(filepath.Join(mount, name+".restored")); !bytes.Equal(got, content) {
			t.Errorf("file %s has %d other bytes: %v", name, len(got), err)
		}
	}
}

// The project has a quota, so each restore is first tried as a dry run.
func TestBackup_AForgottenTestCopyIsNotTakenForProduction(t *testing.T) {
	t.Parallel()
	outside, data := t.TempDir(), random(mib, 1)
	production, standby := serve(t, filepath.Join(t.TempDir(), "store")), serve(t, filepath.Join(t.TempDir(), "store"))
	run(t, production, backupTarget(outside, "--verify-every", "0")...)
	run(t, production, "project", "create", "prod", "--bytes", "1G")
	run(t, production, "volume", "create", "prod/v", "--size", "1M")
	writeAt(t, production, "prod/v", data, 0)
	source := api.ShortClusterID(answerOf[api.BackupReport](t, production, "backup", "now", "--to", "nas").Backups[0].Cluster)
	if listing := run(t, production, "backup", "ls"); !strings.Contains(listing, "never (no schedule)") {
		t.Errorf("the verification is not shown as off:\n%s", listing)
	}

	restore := []string{"backup", "restore", "prod/v", "--from", "nas", "--wait"}
	run(t, standby, backupTarget(outside, "--read-only")...)
	run(t, standby, "backup", "restore", "--settings", "--from", "nas", "--cluster", source)
	run(t, standby, append(restore, "--cluster", source)...)
	writeAt(t, standby, "prod/v", []byte("rehearsal"), 0)
	fails(t, standby, 6, []string{"--read-only=false"}, "backup", "now", "prod/v", "--to", "nas")

	run(t, standby, "backup", "target", "set", "nas", "--read-only=false")
	run(t, standby, "backup", "now", "prod/v", "--to", "nas") // somebody has forgotten the test copy
	if out := answerOf[api.Restored](t, standby, append(restore, "--as", "prod/w")...); !strings.Contains(fmt.Sprint(out.Warnings), "cluster "+source) {
		t.Errorf("it does not tell of production's backup: %v", out.Warnings)
	}
	run(t, standby, "volume", "rm", "prod/v")
	fails(t, standby, 5, []string{"several clusters", "itself restored from cluster " + source}, restore...)
	if run(t, standby, append(restore, "--cluster", source)...); !bytes.Equal(contentOf(t, standby, "prod/v"), data) {
		t.Error("it has other bytes than production had")
	}
}
