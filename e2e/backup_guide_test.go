package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/backup/target/targettest"
	"scstore/internal/testkit"
)

// procedure runs the commands of docs/backup.md as they are written, but for their folders and for the values that readers fill in.
type procedure struct {
	t      *testing.T
	home   string
	values []string // pairs of a text of the guide and its replacement
	dirs   map[*e2e.Server]string
}

func newProcedure(t *testing.T, home string) *procedure {
	check(t, os.Symlink(program, filepath.Join(home, "scstore")))
	return &procedure{t: t, home: home, values: []string{"/backup/", home + "/"}, dirs: map[*e2e.Server]string{}}
}

// fill replaces a text in all later commands.
func (p *procedure) fill(text, value string) { p.values = append([]string{text, value}, p.values...) }

func (p *procedure) section(heading string) string {
	page, err := os.ReadFile("../docs/backup.md")
	check(p.t, err)
	_, rest, found := strings.Cut(string(page), "# "+heading+"\n")
	if !found {
		p.t.Fatalf("the guide has no section %q", heading)
	}
	text, _, _ := strings.Cut(rest, "\n#")
	return text
}

// commands returns the lines of all examples in a section.
func (p *procedure) commands(heading string) (lines []string) {
	for _, block := range exampleBlock.FindAllStringSubmatch("\n"+p.section(heading), -1) {
		for line := range strings.Lines(block[1]) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	if len(lines) == 0 {
		p.t.Fatalf("section %q has no example", heading)
	}
	return lines
}

// quoted returns the command in the sentences of a section that has a beginning.
func (p *procedure) quoted(heading, beginning string) string {
	m := regexp.MustCompile("`(" + regexp.QuoteMeta(beginning) + "[^`]*)`").FindStringSubmatch(p.section(heading))
	if m == nil {
		p.t.Fatalf("section %q has no command %q", heading, beginning)
	}
	return m[1]
}

func (p *procedure) try(at *e2e.Server, command string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), "sh", "-ec", strings.NewReplacer(p.values...).Replace(command))
	cmd.Dir = p.home
	cmd.Env = append(os.Environ(), "PATH="+p.home+":"+os.Getenv("PATH"), "SCSTORE_API=unix:"+filepath.Join(p.dirs[at], "api.sock"))
	said, err := cmd.CombinedOutput()
	return string(said), err
}

// do returns what the last command has printed.
func (p *procedure) do(at *e2e.Server, commands ...string) (said string) {
	p.t.Helper()
	for _, command := range commands {
		var err error
		if said, err = p.try(at, command); err != nil {
			p.t.Fatalf("%s: %v\n%s", command, err, said)
		}
	}
	return said
}

// host starts a new cluster, as scstore setup does.
func (p *procedure) host() *e2e.Server {
	dir := filepath.Join(p.t.TempDir(), "store")
	p.t.Cleanup(func() { check(p.t, e2e.KillMachines(dir)) })
	s := serve(p.t, dir)
	p.dirs[s] = dir
	return s
}

// production returns a cluster with the VM prod/web1 that has followed the first example.
func (p *procedure) production() *e2e.Server {
	s := p.host()
	check(p.t, os.WriteFile(filepath.Join(p.home, "disk.raw"), append(bootSector(), random(8*mib, 1)...)[:8*mib], 0o600))
	p.do(s, "scstore image import disk.raw base", "scstore vm create prod/web1 --image base --memory 64M")
	p.do(s, p.commands("Backup and restore")[:4]...)
	p.fill("3f2a91c4", api.ShortClusterID(answerOf[api.BackupList](p.t, s, "backup", "ls", "prod/web1").Series[0].Cluster))
	return s
}

// change writes to the disk of prod/web1, backs it up, and returns its content.
func (p *procedure) change(s *e2e.Server, seed uint64) []byte {
	writeAt(p.t, s, "prod/web1", random(mib, seed), mib)
	run(p.t, s, "backup", "now")
	return contentOf(p.t, s, "prod/web1")
}

func (p *procedure) wantRestorable(s *e2e.Server, target, name string, want []byte) {
	p.t.Helper()
	as := fmt.Sprint("restored-", len(run(p.t, s, "volume", "ls")))
	run(p.t, s, "backup", "restore", name, "--from", target, "--volume", "--as", as, "--wait")
	if !bytes.Equal(contentOf(p.t, s, as), want) {
		p.t.Errorf("%s is restored with other bytes", name)
	}
}

//test:slow
func TestBackupGuide_ATargetMovesWhileBackupsGoOn(t *testing.T) {
	t.Parallel()
	p := newProcedure(t, t.TempDir())
	s, steps := p.production(), p.commands("Move a target")
	p.do(s, steps[0], "scstore volume create gone --size 1M")
	removed := random(mib, 2)
	writeAt(t, s, "gone", removed, 0)
	p.change(s, 3)
	p.change(s, 4)
	if said := p.do(s, "scstore volume rm gone --purge --force", steps[1]); !strings.Contains(said, "backups of gone") {
		t.Errorf("the move does not tell what the copy lacks: %s", said)
	}
	last := p.change(s, 5)
	if said, err := p.try(s, steps[3]); err == nil || !strings.Contains(said, "gone") || !strings.Contains(said, "prod/web1") {
		t.Errorf("the verification of the incomplete copy: %v: %s", err, said)
	}
	p.do(s, steps[2], steps[3], "rm -r /backup/vms", steps[3])
	p.wantRestorable(s, "nas", "gone", removed)
	p.wantRestorable(s, "nas", "prod/web1", last)
}

//test:slow
func TestBackupGuide_AStandbyTakesOverAfterProductionHasChanged(t *testing.T) {
	t.Parallel()
	p := newProcedure(t, t.TempDir())
	production, standby := p.production(), p.host()
	p.do(production, "scstore user add eve --role admin --cluster --no-password", "scstore project create prod --bytes 1G",
		"scstore user add ann --role admin --project prod --no-password", "scstore project create old",
		"scstore user add bob --no-password",
		"scstore net create blue --subnet 10.9.0.0/24", "scstore net rule add --group blue/web --in tcp/22",
		"scstore net create red --subnet 10.8.0.0/24",
		"scstore history set prod/ --keep 1d", "scstore history set old/ --keep 1d", "scstore history set ours/ --keep 1d",
		"scstore backup now")
	steps := p.commands("Rehearse on a standby cluster")
	p.do(standby, steps[0])
	p.do(standby, p.commands("Restore after losing the cluster")[2:]...)
	p.do(standby, "scstore user add local --no-password", "scstore history set ours/ --keep 9d",
		"scstore net rule add --group blue/local --in tcp/25 --deny")

	p.do(production, "scstore user rm eve", "scstore user role ann reader --project prod", "scstore project set prod --bytes 2G",
		"scstore project rm old", "scstore user rm bob", "scstore user add bob --role operator --project prod --no-password",
		"scstore net rm red",
		"scstore net rule add --group blue/web --in tcp/443", "scstore net rule rm --group blue/web --in tcp/22",
		"scstore history set prod/ --keep 7d", "scstore history unset old/", "scstore history set ours/ --keep 2d")
	want := p.change(production, 2)
	const settings = "scstore user ls | grep -v local; scstore project ls --json | grep -A1 quota;" +
		"scstore net rule ls | grep -v local; scstore net ls | cut -d' ' -f1;" +
		"scstore history ls | grep -E '^(prod|old)/ '"
	saved := strings.Fields(p.do(production, settings))
	check(t, production.Kill())

	p.do(standby, steps[1:3]...)
	before, plan := p.do(standby, settings), p.do(standby, steps[3]+" --dry-run")
	if !strings.Contains(plan, "would remove user eve") || p.do(standby, settings) != before {
		t.Errorf("the dry run has changed something, or says: %s", plan)
	}
	if said := p.do(standby, steps[3]); !strings.Contains(said, "ours/ differs from the backup, and stays") {
		t.Errorf("the policy that was changed at the standby: %s", said)
	}
	if !strings.Contains(plan, "network blue was changed in this cluster too") || strings.Count(plan, "in this cluster too") != 1 {
		t.Errorf("the dry run does not name exactly the network as changed at both: %s", plan)
	}
	p.do(standby, "scstore net rule ls | grep blue.*local")
	defer p.do(standby, "scstore user rm bob", steps[3], "! scstore user ls | grep bob")
	p.do(standby, steps[4], "scstore user ls | grep local", "scstore history ls | grep 'ours/ .*9d'", "scstore vm stop --force prod/web1")
	if now := strings.Fields(p.do(standby, settings)); fmt.Sprint(now) != fmt.Sprint(saved) {
		t.Errorf("the standby has\n%v\nand production had\n%v", now, saved)
	}
	if !bytes.Equal(contentOf(t, standby, "prod/web1"), want) {
		t.Error("the VM has other bytes than production had")
	}
}

//test:slow
func TestBackupGuide_ALostClusterHadReplacedItsVM(t *testing.T) {
	t.Parallel()
	p := newProcedure(t, t.TempDir())
	lost, fresh := p.production(), p.host()
	p.do(lost, "scstore vm rm prod/web1 --force", "scstore vm create prod/web1 --image base --memory 64M")
	want := p.change(lost, 2)
	check(t, lost.Kill())
	said := p.do(fresh, p.commands("Restore after losing the cluster")[1:]...)
	if !strings.Contains(said, "another backup has this name too") {
		t.Errorf("it does not tell of the first VM: %s", said)
	}
	if p.do(fresh, "scstore vm stop --force prod/web1"); !bytes.Equal(contentOf(t, fresh, "prod/web1"), want) {
		t.Error("the later VM is not restored")
	}
}

//test:slow
func TestBackupGuide_RestoreVerifyAndRemoveWhileTheDiskChanges(t *testing.T) {
	t.Parallel()
	p := newProcedure(t, t.TempDir())
	s := p.production()
	want := p.change(s, 2)
	p.fill("'yesterday 09:15'", time.Now().Add(time.Millisecond).UTC().Format(time.RFC3339Nano))
	p.change(s, 3)
	if p.do(s, p.commands("Restore")...); !bytes.Equal(contentOf(t, s, "prod/web1-old"), want) {
		t.Error("the earlier moment has other bytes")
	}
	p.do(s, p.commands("Verify backups")[0])

	export := p.commands("Use other backup tools")
	p.do(s, "scstore volume snapshot prod/web1@monday", export[0])
	want = p.change(s, 4)
	p.do(s, "scstore volume snapshot prod/web1@tuesday")
	p.change(s, 5)
	p.do(s, export[1])
	if got, err := os.ReadFile(filepath.Join(p.home, "web1.raw")); !bytes.Equal(got, want) {
		t.Errorf("the updated file has other bytes: %v", err)
	}

	p.fill("'30d ago'", time.Now().Add(time.Millisecond).UTC().Format(time.RFC3339Nano))
	leaked := p.commands("If the key has leaked")
	p.do(s, leaked[:2]...)
	last := p.change(s, 6)
	p.do(s, p.commands("Policies")[0])
	p.wantRestorable(s, "nas", "prod/web1", last)
	testkit.Eventually(t, "the restores are complete", func() bool { return !restoring(t, s) })
	p.do(s, leaked[2:]...)
	p.do(s, p.quoted("If the key has leaked", "scstore backup target rm"), "rm -r /backup/vms")
	p.wantRestorable(s, "nas2", "prod/web1", last)
}

//test:slow
func TestBackupGuide_ADamagedRestoreIsFinishedWhileNewBackupsAreMade(t *testing.T) {
	t.Parallel()
	p := newProcedure(t, t.TempDir())
	s := p.production()
	earlier := p.do(s, "ls /backup/vms/packs/*/*")
	want := p.change(s, 2)
	for pack := range strings.FieldsSeq(p.do(s, "find /backup/vms/packs -size +500k")) {
		if !strings.Contains(earlier, pack) {
			p.do(s, "printf damage | dd bs=1 seek=5000 conv=notrunc of="+pack)
		}
	}
	p.do(s, "scstore vm rm prod/web1 --force", "scstore backup restore prod/web1 --from nas")
	var left *api.Unreadable
	testkit.Eventually(t, "the restore names what it cannot read", func() bool {
		left = answerOf[api.BackupStatus](t, s, "backup", "ls").Restores[0].Unreadable
		return left != nil
	})
	p.do(s, "scstore volume create other --size 1M", "scstore backup now other")
	for _, r := range left.Ranges {
		p.fill("OFFSET LENGTH", fmt.Sprint(r.OffsetBytes, " ", r.LengthBytes))
		p.do(s, p.commands("Finish a restore from a damaged backup")...)
		clear(want[r.OffsetBytes : r.OffsetBytes+r.LengthBytes])
	}
	testkit.Eventually(t, "the restore ends", func() bool { return !restoring(t, s) })
	if !bytes.Equal(contentOf(t, s, "prod/web1"), want) {
		t.Error("the sound blocks have other bytes")
	}
}

// The provider lists versions as Ceph does with tenants.
//
//test:slow
func TestBackupGuide_ABucketBecomesFullAndStaysSo(t *testing.T) {
	t.Parallel()
	p, provider := newProcedure(t, t.TempDir()), targettest.NewMock(t, targettest.Ceph)
	s := p.production()
	p.fill("https://s3.example.com", provider.Endpoint)
	p.do(s, `printf 'Access key ID,Secret access key\r\nA,s\r\n,\r\n' > s3.txt`,
		p.commands("Targets")[0], "scstore backup unset / --to nas")
	p.fill(" nas", " cloud")
	p.do(s, p.commands("Backup and restore")[1])
	var last []byte
	for seed := range uint64(4) {
		time.Sleep(1100 * time.Millisecond) // retention counts in seconds
		last = p.change(s, seed+2)
	}
	listed := func() api.BackupSeries {
		return answerOf[api.BackupList](t, s, "backup", "ls", "prod/web1", "--from", "cloud").Series[0]
	}
	packs := len(provider.Locks("backups/prod/packs/"))
	provider.BeFull(true)
	writeAt(t, s, "prod/web1", random(mib, 9), mib)
	if said, err := p.try(s, "scstore backup now"); err == nil || !strings.Contains(said, "full") {
		t.Fatalf("a backup to the full target: %v: %s", err, said)
	}
	steps := p.commands("When a target is full")
	p.fill("7d", "1s")
	p.do(s, steps[0])
	testkit.Eventually(t, "the shorter retention has deleted backups", func() bool { return listed().Count == 2 })
	p.fill("'3d ago'", listed().At.Format(time.RFC3339Nano))
	if p.do(s, steps[1], "scstore backup verify --from cloud"); listed().Count != 1 || len(provider.Locks("backups/prod/packs/")) >= packs {
		t.Errorf("%d backups are left, or no pack has gone", listed().Count)
	}
	p.wantRestorable(s, "cloud", "prod/web1", last)

	provider.BeFull(false)
	last = p.change(s, 10)
	other := p.host()
	p.do(s, "scstore backup verify --from cloud")
	p.do(other, p.commands("Targets")[0], "scstore backup verify")
	p.wantRestorable(other, "cloud", "prod/web1", last)
}

//test:slow
func TestBackup_ARestoreThatWasKilledBeforeItsVMIsCompleted(t *testing.T) {
	t.Parallel()
	p, points, dir := newProcedure(t, t.TempDir()), t.TempDir(), filepath.Join(t.TempDir(), "store")
	lost := p.production()
	p.do(lost, "scstore net create blue --subnet 10.9.0.0/24", "scstore vm set prod/web1 --net blue")
	want := p.change(lost, 2)
	binary, err := programWithFailpoints()
	check(t, err)
	wrapper := filepath.Join(points, "wrapper")
	check(t, testkit.WriteProgram(wrapper, fmt.Appendf(nil, "#!/bin/sh\nSCSTORE_FAILPOINTS=%q exec %q \"$@\"\n", points, binary)))
	check(t, os.WriteFile(filepath.Join(points, "restore:volumes"), []byte("kill"), 0o600))
	s := serveProgram(t, wrapper, dir)
	p.dirs[s] = dir
	p.do(s, p.commands("Backup and restore")[0])
	if said, err := p.try(s, "scstore backup restore prod/web1 --from nas"); err == nil {
		t.Fatalf("the host was not killed: %s", said)
	}
	<-s.Exited()
	s = serve(t, dir)
	p.dirs[s] = dir
	testkit.Eventually(t, "the VM exists", func() bool { return strings.Contains(run(t, s, "vm", "ls"), "prod/web1") })
	if p.do(s, "scstore net info blue | grep web1"); !bytes.Equal(contentOf(t, s, "prod/web1"), want) {
		t.Error("its disk has other bytes")
	}
}
