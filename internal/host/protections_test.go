package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/safeguard/safeguardtest"
	"scstore/internal/storage/mount"
	"scstore/internal/testkit"
)

// Every command that changes something meets a volume with policies of all kinds, in a healthy cluster and in troubled ones.
// Afterwards a flush must still wait for the copy, and the oldest restore point and backup must still have their bytes, unless the
// command was meant to end that or has warned. A refusal and a dry run must change nothing.

const (
	longRetention = 30 * 24 * time.Hour
	// commandPatience ends a command that waits for a copy that is down. Its outcome is then unknown, which the checks allow for.
	commandPatience = 15 * time.Second
)

var errTruncated = errors.New("the file is truncated")

// origin says where the policies of a volume come from.
type origin string

const (
	fromItself origin = "own policies"
	fromFolder origin = "policies of its folder"
	fromVM     origin = "policies of its VM"
)

// trouble is the state of a cluster during a command.
type trouble string

const (
	noTrouble    trouble = "healthy"
	copyDown     trouble = "the copy is down"
	diskFull     trouble = "the disk is full"
	quotaReached trouble = "the quota is reached"
)

// protected is one volume that meets one command, in a project of its own. Host a1 owns it, and b1 has its copy.
type protected struct {
	*api.Client
	protectedCommand
	t       *testing.T
	f       *fleet
	mount   mount.Files
	trouble trouble
	origin  origin
	local   bool // its placement also asks for a local copy
	apart   bool // the volumes that it is combined with are in another Raft group

	dir, safe, weak string // folders; the last two have strong and weak policies
	disk, vm        string
	spare           string // a VM in weak
	removed         string // a volume in the trash
	id              scstore.VolumeID

	first, before safeguardtest.Survey // these differ if the command needs a removal
	foreseen, got outcome
}

// outcome is the answer to a command.
type outcome struct {
	warnings []string
	err      error
	unknown  bool
}

func (o outcome) isRefusal() bool { return o.err != nil && !o.unknown }

func (p *protected) errorf(format string, args ...any) {
	p.t.Helper()
	p.t.Errorf("%s (%s, %s, apart: %t, local: %t): %s", p.name, p.dir, p.origin, p.apart, p.local, fmt.Sprintf(format, args...))
}

func (p *protected) hasVM() bool { return p.has(needsVM) || p.origin == fromVM }

// family returns the name that has the history and the backups.
func (p *protected) family() string {
	if p.hasVM() {
		return p.vm
	}
	return p.disk
}

func (p *protected) firstDisk() string {
	if p.origin == fromVM {
		return p.vm + "-root"
	}
	return p.disk
}

func (p *protected) survey() safeguardtest.Survey { return safeguardtest.Await(p.t, p.Client, p.dir) }

func (p *protected) strongPlacement(site string) api.Placement {
	placement := neverDegrading(site)
	if p.local {
		placement.LocalCopies = 2
	}
	return placement
}

// build creates the folders, the volume and what surrounds it.
func (p *protected) build() {
	ctx, owner := p.t.Context(), p.f.hosts["a1"]
	p.safe, p.weak = p.dir+"safe/", p.dir+"weak/"
	p.spare, p.removed = p.weak+"spare", p.dir+"removed"
	home := p.weak + "in/"
	if p.origin == fromFolder {
		home = p.safe + "in/"
	}
	p.disk, p.vm = home+"disk", home+"vm"
	sure(p.CreateProject(ctx, api.SetProject{Name: strings.TrimSuffix(p.dir, "/")}))(p.t)
	p.f.setDefault(p.safe, new(p.strongPlacement("b")))
	p.f.setDefault(p.weak, &api.Placement{Sites: []string{"b"}})
	p.f.folderPolicies(p.safe, longRetention)
	p.f.folderPolicies(p.weak, briefest)

	p.id = sure(owner.CreateVolume(ctx, api.CreateVolume{Name: p.disk, From: "base"}))(p.t).ID
	p.f.write(p.disk, watchedBlock, pastValue)
	p.addNeighbours()
	if p.hasVM() {
		disks := slices.Compact([]string{p.firstDisk(), p.disk})
		if p.has(needsSecondDisk) && len(disks) == 1 {
			disks = append(disks, p.weak+"loose")
		}
		p.f.vm("a1", api.CreateVM{Name: p.vm, Volumes: disks})
	}
	if p.origin != fromFolder {
		sure(p.SetPlacement(ctx, p.firstDisk(), p.strongPlacement("b")))(p.t)
		p.f.folderPolicies(p.family(), longRetention)
	}
	p.givePast()
}

// addNeighbours creates the other volumes.
func (p *protected) addNeighbours() {
	ctx, owner := p.t.Context(), p.f.hosts["a1"]
	create := func(name string, apart bool) {
		groups, group := cluster.VolumeGroupIDs(), p.f.groupOf(p.disk)
		if apart {
			group = groups[(int(group-groups[0])+1)%len(groups)]
		}
		sure(owner.Disks.Create(ctx, api.CreateVolume{Name: name, SizeBytes: diskBytes}, group))(p.t)
	}
	if p.origin == fromVM {
		create(p.firstDisk(), false)
	}
	create(p.weak+"loose", p.apart)
	create(p.spare, p.apart)
	p.f.vm("a1", api.CreateVM{Name: p.spare, Volumes: []string{p.spare}})
	p.f.volume("a1", p.removed, api.Placement{})
	p.f.backUp(p.removed)
	sure(p.Remove(ctx, api.KindVolume, p.removed, api.RemoveOptions{}))(p.t)
}

// givePast leaves pastValue in a restore point and a backup, and presentValue in the volume.
func (p *protected) givePast() {
	ctx := p.t.Context()
	p.awaitForce()
	p.f.backUp(p.family())
	if p.has(needsSnapshot) && p.has(needsVM) {
		sure(p.SnapshotVM(ctx, p.vm, api.SnapshotVM{Snapshot: "old"}))(p.t)
	} else if p.has(needsSnapshot) {
		sure(p.CreateSnapshot(ctx, p.disk+"@old", nil))(p.t)
	}
	testkit.Eventually(p.t, p.disk+" has a restore point", func() bool { return p.pointHas(p.survey().Volumes[p.id], pastValue) })
	p.f.pointAfter(p.family(), func() { p.f.write(p.disk, watchedBlock, presentValue) })
	p.f.backUp(p.family())
	p.f.awaitCopies(2, p.disk)
	p.first = p.survey()
	if v := p.first.Volumes[p.id]; !waitsForever(v) || v.History.KeepMs != longRetention.Milliseconds() || len(v.Backups) == 0 {
		p.errorf("it begins as %+v", v)
	}
	if p.has(needsRemoval) && p.has(needsVM) {
		sure(p.RemoveVM(ctx, p.vm, api.RemoveOptions{}))(p.t)
	} else if p.has(needsRemoval) {
		sure(p.Remove(ctx, api.KindVolume, p.disk, api.RemoveOptions{}))(p.t)
	}
}

func waitsForever(v safeguardtest.Volume) bool {
	return v.Placement.Mode == "sync" && v.Placement.DegradeAfterMs == api.Never
}

func (p *protected) awaitForce() safeguardtest.Survey {
	return safeguardtest.AwaitForce(p.t, p.Client, p.dir)
}

func (p *protected) call(dry bool) outcome {
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()
	if p.trouble == copyDown {
		defer time.AfterFunc(commandPatience, cancel).Stop()
	}
	answer, err := p.run(ctx, p, dry)
	if report, isPartial := answer.(interface{ Err() error }); isPartial && err == nil && report.Err() != nil {
		return outcome{err: report.Err(), unknown: true} // it has done what it could
	}
	var said struct{ Warnings []string }
	p.f.try(json.Unmarshal(sure(json.Marshal(answer))(p.t), &said))
	return outcome{said.Warnings, err, err != nil && (ctx.Err() != nil || errors.Is(err, scstore.ErrIndeterminate))}
}

func (p *protected) wantUnchanged(what string) {
	if changes := p.before.ChangedIn(p.survey()); len(changes) > 0 {
		p.errorf("%s has changed something: %q", what, changes)
	}
}

// judgeAnswer compares the command with its dry run, and checks what holds at once.
func (p *protected) judgeAnswer() {
	p.t.Logf("%s (%s, %s, apart: %t): %v %q", p.name, p.dir, p.origin, p.apart, p.got.err, p.got.warnings)
	if p.trouble == noTrouble && (p.got.err != nil) != p.has(alwaysRefused) {
		p.errorf("in a healthy cluster it ends with %v", p.got.err)
	}
	if p.has(previews) && !p.got.unknown && !p.foreseen.unknown {
		if p.foreseen.isRefusal() != p.got.isRefusal() || !slices.Equal(aboutLosses(p.foreseen.warnings), aboutLosses(p.got.warnings)) {
			const format = "it ends with %v and %q, and its dry run with %v and %q"
			p.errorf(format, p.got.err, p.got.warnings, p.foreseen.err, p.foreseen.warnings)
		}
	}
	if p.got.isRefusal() {
		p.wantUnchanged(fmt.Sprintf("the refusal %q", p.got.err))
	}
	if v, remains := p.survey().Volumes[p.id]; remains && p.trouble == copyDown {
		p.judgeFlush(v)
	}
}

// aboutLosses returns the warnings that tell of a weakening.
func aboutLosses(warnings []string) []string {
	return slices.DeleteFunc(slices.Clone(warnings), func(w string) bool { return !strings.HasPrefix(w, "this ") })
}

// judgeFlush expects that a flush waits while the copy is down, unless the placement has been weakened or has another copy by then.
func (p *protected) judgeFlush(v safeguardtest.Volume) {
	if !p.hasToWait(v) || p.f.flushWaits(v.Site+"1", "/"+p.id.String()) {
		return
	}
	if v = p.survey().Volumes[p.id]; p.hasToWait(v) {
		p.errorf("a flush of %s was answered without a copy: %+v", v.Name, v.Placement)
	}
}

func (p *protected) hasToWait(v safeguardtest.Volume) bool {
	return waitsForever(v) && !slices.ContainsFunc(v.Placement.Copies, func(c api.CopyInfo) bool {
		_, isOn := p.f.hosts[c.Site+"1"]
		return isOn && !c.Owner && !c.Leftover && slices.Contains(v.Placement.Sites, c.Site)
	})
}

func (p *protected) isMeant(a safeguardtest.Aspect) bool {
	habits := map[safeguardtest.Aspect]habit{
		safeguardtest.Placement: setsPlacement, safeguardtest.History: setsHistory, safeguardtest.Backups: setsBackups,
	}
	return p.has(habits[a]) && !p.got.isRefusal()
}

// judgeLater lets the weak retentions pass several times, and looks at what is left.
func (p *protected) judgeLater() {
	if p.got.unknown && strings.HasPrefix(p.name, "RollbackVM") { // it may have stopped between two disks, and status says so
		testkit.Eventually(p.t, "the rollback can be repeated", func() bool { return p.call(false).err == nil })
	}
	now := p.awaitForce()
	if v, remains := now.Volumes[p.id]; remains {
		for value := range byte(3) {
			p.f.write(v.Name, 3, 10+value)
			p.f.backUp(v.Family)
			time.Sleep(briefest + 200*time.Millisecond)
		}
		now = p.awaitForce()
	}
	p.judgeWeakenings(now)
	p.judgePast(now)
	isTrash := func(thing string) bool { return strings.HasPrefix(thing, p.removed+": the removed") }
	if !p.has(emptiesTrash) && !slices.ContainsFunc(now.Things, isTrash) {
		p.errorf("another volume has left the trash")
	}
}

func (p *protected) judgeWeakenings(now safeguardtest.Survey) {
	for _, w := range p.first.UntoldIn(now) {
		if !p.isMeant(w.Aspect) {
			p.errorf("no event tells of %s: %q", w, now.Weakened)
		}
	}
	since := p.first
	if p.has(needsVM) { // the removal of a VM has had its own warnings
		since = p.before
	}
	for _, w := range since.WeakenedIn(now) {
		if !p.isMeant(w.Aspect) && !p.has(inMount) && !p.got.unknown && !w.IsNamedIn(p.got.warnings) {
			p.errorf("no warning tells of %s: %q", w, p.got.warnings)
		}
	}
}

// judgePast reads the state from before the command from a restore point and from a backup.
func (p *protected) judgePast(now safeguardtest.Survey) {
	v, remains := now.Volumes[p.id]
	if remains && !p.isMeant(safeguardtest.History) && !p.pointHas(v, pastValue) {
		p.errorf("no restore point of %+v has the past of %+v", v.Points, p.first.Volumes[p.id].Points)
	}
	if p.isMeant(safeguardtest.Backups) {
		return
	}
	own := slices.DeleteFunc(slices.Clone(p.first.Backups), func(b safeguardtest.Backup) bool { return b.Name != p.family() })
	slices.SortFunc(own, func(a, b safeguardtest.Backup) int { return a.At.Compare(b.At) })
	for i, b := range own {
		req := api.RestoreBackup{Name: b.Name, Target: "nas", ID: b.ID, As: fmt.Sprint(p.dir, "proof", i)}
		restored, _ := p.f.hosts["c1"].RestoreBackup(p.t.Context(), req) // thinning may have dropped one of them
		if slices.ContainsFunc(restored.Volumes, func(name string) bool { return p.anyHostReads(name, pastValue) }) {
			return
		}
	}
	p.errorf("no backup of %+v has the past", own)
}

func (p *protected) pointHas(v safeguardtest.Volume, value byte) bool {
	return slices.ContainsFunc(v.Points, func(point api.RestorePoint) bool { return p.anyHostReads(v.Name+"@"+point.Name, value) })
}

func (p *protected) anyHostReads(export string, value byte) bool {
	return slices.ContainsFunc(p.f.on(), func(host string) bool {
		return p.f.hosts[host].hasBlock(p.t.Context(), export, watchedBlock, value)
	})
}

// ordeal is a cluster in which some commands meet their volumes at the same time.
type ordeal struct {
	*fleet
	trouble trouble
	all     []*protected
}

func newOrdeal(t *testing.T, trouble trouble, commands []protectedCommand, origins ...origin) *ordeal {
	o := &ordeal{fleet: &fleet{t: t, tune: func(*Options) {}}, trouble: trouble}
	if trouble == diskFull {
		small := smallDisk(t)
		o.tune = func(options *Options) {
			if options.Name == "a1" {
				options.Dir = small
			}
		}
	}
	o.open([]string{"a1", "b1", "c1"})
	dice := rand.New(rand.NewPCG(testkit.Seed(t), uint64(len(commands[0].name))))
	o.image("a1", "base")
	o.addTarget(t.TempDir())
	asked := "c1"
	if trouble == diskFull {
		asked = "a1"
	}
	client, files := o.client(asked), mountAt(t, o.hosts[asked])
	for _, c := range commands {
		for _, origin := range origins {
			for _, apart := range slices.Compact([]bool{false, c.has(combines)}) {
				if origin != fromVM || !c.has(needsNoVM) {
					p := &protected{Client: client, protectedCommand: c, t: t, f: o.fleet, mount: files, trouble: trouble}
					p.origin, p.apart, p.local = origin, apart, dice.IntN(2) == 0
					p.dir, o.all = fmt.Sprintf("p%d/", len(o.all)), append(o.all, p)
				}
			}
		}
	}
	return o
}

// smallDisk returns a folder with a file system of its own.
func smallDisk(t *testing.T) string {
	dir := sure(os.MkdirTemp("", "scs"))(t) //nolint:usetesting // T.TempDir is too long for sockets
	t.Cleanup(func() {
		if err := errors.Join(syscall.Unmount(dir, syscall.MNT_DETACH), os.Remove(dir)); err != nil {
			t.Error(err)
		}
	})
	if err := syscall.Mount("small", dir, "tmpfs", 0, "mode=700,size=1G"); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (o *ordeal) each(step func(*protected)) {
	var all sync.WaitGroup
	for _, p := range o.all {
		all.Go(func() { step(p) })
	}
	all.Wait()
}

// beginTrouble returns the function that ends the trouble.
func (o *ordeal) beginTrouble() (end func()) {
	switch o.trouble {
	case copyDown:
		back := o.offAndBack("b1")
		o.settle()
		return back
	case diskFull:
		return o.takeSpace(o.hosts["a1"].o.Dir, 70<<20)
	case quotaReached:
		o.setQuotas(api.Amount{Volumes: 1, Bytes: 1, Machines: 1, MemoryBytes: 1, CPUs: 1})
		return func() { o.setQuotas(api.Amount{}) }
	case noTrouble:
	}
	return func() {}
}

// takeSpace fills a disk as another program would, and returns the function that gives the space back.
func (f *fleet) takeSpace(dir string, leaveBytes int64) (giveBack func()) {
	var disk syscall.Statfs_t
	f.try(syscall.Statfs(dir, &disk))
	other := sure(os.Create(filepath.Join(dir, "other")))(f.t)
	f.try(errors.Join(syscall.Fallocate(int(other.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-leaveBytes), other.Close()))
	return func() { f.try(os.Remove(other.Name())) }
}

func (o *ordeal) setQuotas(quota api.Amount) {
	o.each(func(p *protected) {
		req := api.SetProject{Name: strings.TrimSuffix(p.dir, "/"), Quota: quota, CountSnapshots: new(true)}
		if _, err := p.SetProject(o.t.Context(), req); !errors.Is(err, scstore.ErrNotFound) { // the command may have removed it
			o.try(err)
		}
	})
}

// callAll runs the command of each volume, or one command for all of them.
func (o *ordeal) callAll(dry bool, keep func(*protected, outcome)) {
	once := sync.OnceValue(func() outcome { return o.all[0].call(dry) })
	o.each(func(p *protected) {
		switch {
		case dry && !p.has(previews):
		case p.has(clusterWide):
			keep(p, once())
		default:
			keep(p, p.call(dry))
		}
	})
}

func (o *ordeal) play() {
	if o.each((*protected).build); o.t.Failed() {
		return
	}
	o.each(func(p *protected) { p.before = p.awaitForce() })
	endTrouble := o.beginTrouble()
	o.callAll(true, func(p *protected, answer outcome) { p.foreseen = answer })
	o.each(func(p *protected) { p.wantUnchanged("the dry run") })
	o.callAll(false, func(p *protected, answer outcome) { p.got = answer })
	o.each((*protected).judgeAnswer)
	endTrouble()
	o.settle()
	o.each((*protected).judgeLater)
	o.judgeFlushes()
}

// judgeFlushes switches off each host in turn, and flushes the volumes that have their only other copy there.
func (o *ordeal) judgeFlushes() {
	for _, host := range []string{"b1", "c1", "a1"} {
		volumes := map[*protected]safeguardtest.Volume{}
		for _, p := range o.all {
			v, remains := p.survey().Volumes[p.id]
			isPlaced := slices.Contains(v.Placement.Sites, siteOf(host)) || v.Placement.FormerSite == siteOf(host)
			if remains && v.Site != siteOf(host) && isPlaced {
				volumes[p] = v
			}
		}
		if len(volumes) == 0 {
			continue
		}
		back := o.offAndBack(host)
		o.each(func(p *protected) {
			if v, concerned := volumes[p]; concerned {
				p.judgeFlush(v)
			}
		})
		back()
		o.settle()
	}
}

// commandsOfAnOrdeal limits the load of one cluster.
const commandsOfAnOrdeal = 6

//test:slow
func TestProtections_MeetEveryCommand(t *testing.T) {
	t.Parallel()
	playOrdeals(t, noTrouble, copyDown)
}

//test:slow
func TestProtections_MeetEveryRefusal(t *testing.T) {
	t.Parallel()
	playOrdeals(t, diskFull, quotaReached)
}

func playOrdeals(t *testing.T, troubles ...trouble) {
	isWide := func(c protectedCommand) bool { return c.has(clusterWide) }
	batches := slices.Collect(slices.Chunk(slices.DeleteFunc(slices.Clone(protectedCommands), isWide), commandsOfAnOrdeal))
	for _, c := range protectedCommands {
		if isWide(c) {
			batches = append(batches, []protectedCommand{c})
		}
	}
	batches = batches[:testkit.Cases(1, len(batches))]
	for _, trouble := range troubles {
		for _, batch := range batches {
			t.Run(fmt.Sprintf("%s/from %s", trouble, batch[0].name), func(t *testing.T) {
				t.Parallel()
				newOrdeal(t, trouble, batch, fromItself, fromFolder, fromVM).play()
			})
		}
	}
}
