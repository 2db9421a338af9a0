package host

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/safeguard/safeguardtest"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

// stepsOfALife is the number of random steps of one seed.
const stepsOfALife = 30

// shapes are the clusters of the lives: 1×3, 2×2 and 3×2 hosts.
var shapes = [][]string{{"a1", "a2", "a3"}, {"a1", "a2", "b1", "b2"}, {"a1", "b1", "c1", "a2", "b2", "c2"}}

// TestLives_AgreeWithTheModel takes VMs through random lives, by both APIs and at random hosts. After each step the
// cluster must equal a model, which also says whether the step must be refused. SCSTORE_LIVES is the number of seeds.
func TestLives_AgreeWithTheModel(t *testing.T) {
	t.Parallel()
	count, err := strconv.ParseUint(os.Getenv("SCSTORE_LIVES"), 10, 32)
	if err != nil {
		count = testkit.Cases[uint64](1, 6)
	}
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			plan := evidence.Plan(t, func() lifePlan { return drawLife(seed) })
			l := newLife(t, plan.Seed)
			for _, s := range plan.Steps {
				l.step(s)
				l.compare()
				l.compareProtections()
			}
			l.compareSnapshots()
			l.removeAll()
		})
	}
}

// life is a cluster and its model.
type life struct {
	*fleet
	model
	rand    *rand.Rand
	sites   []string
	cd      []byte
	nova    *nova
	counter int
	last    safeguardtest.Survey // after the previous step
}

func newLife(t *testing.T, seed uint64) *life {
	f := (&fleet{t: t, tune: func(o *Options) { o.OpenStack = "127.0.0.1:0" }}).open(shapes[seed%uint64(len(shapes))])
	l := &life{fleet: f, rand: rand.New(rand.NewPCG(seed, 38))}
	for _, name := range f.names {
		l.sites = append(l.sites, siteOf(name))
	}
	slices.Sort(l.sites)
	l.sites = slices.Compact(l.sites)
	l.nova = newNova(f)
	f.image(l.host(), inProject("base"))
	l.cd = f.image(l.host(), inProject("cd"))
	f.awaitCopies(2, inProject("base"), inProject("cd"))
	return l
}

func siteOf(host string) string  { return host[:1] }
func placeOf(host string) string { return siteOf(host) + "/" + host }

func pick[T any](l *life, list []T) T { return list[l.rand.IntN(len(list))] }

func (l *life) oneIn(n int) bool { return l.rand.IntN(n) == 0 }

// host returns any host that is switched on.
func (l *life) host() string { return pick(l, l.on()) }

// client returns the native API of any host.
func (l *life) client() *api.Client { return l.clientAt(l.host()) }

func (l *life) clientAt(host string) *api.Client {
	c := api.NewClient(l.hosts[host].o.apiAddr)
	l.t.Cleanup(c.Close)
	return c
}

func (l *life) newName(prefix string) string {
	l.counter++
	return fmt.Sprint(prefix, l.counter)
}

// lifePlan is what a seed draws before any host starts.
type lifePlan struct {
	Seed  uint64 // of the cluster
	Steps []lifeStep
}

// lifeStep draws its details with a seed of its own. So a step that finds a VM at another host than in an earlier run does
// not change the later steps.
type lifeStep struct {
	Kind string
	Seed uint64
}

// lifeSteps has the kinds of steps, and how often each is drawn.
var lifeSteps = map[string]struct {
	weight int
	take   func(*life, *modelVM)
}{
	"power":          {2, (*life).power},
	"scribble":       {3, (*life).scribble},
	"attach":         {2, (*life).attach},
	"detach":         {1, (*life).detach},
	"snapshot":       {2, (*life).snapshot},
	"clone":          {1, (*life).clone},
	"rollback":       {1, (*life).rollback},
	"protect":        {1, (*life).protect},
	"migrate":        {2, (*life).migrate},
	"migrate server": {1, (*life).migrateServer},
	"replace host":   {1, (*life).replaceHost},
	"lose host":      {1, (*life).loseHost},
	"remove":         {1, (*life).remove},
	"remember":       {2, (*life).remember},
	"go back":        {2, (*life).goBack},
	"undelete":       {1, (*life).undelete},
	"drill":          {1, (*life).drill},
}

func drawLife(seed uint64) lifePlan {
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(lifeSteps)) {
		kinds = append(kinds, slices.Repeat([]string{kind}, lifeSteps[kind].weight)...)
	}
	plan, dice := lifePlan{Seed: seed}, rand.New(rand.NewPCG(seed, 39))
	for range stepsOfALife {
		plan.Steps = append(plan.Steps, lifeStep{kinds[dice.IntN(len(kinds))], uint64(dice.Uint32())})
	}
	return plan
}

// step takes a step. While the model has few VMs, it may create one instead.
func (l *life) step(s lifeStep) {
	kind, known := lifeSteps[s.Kind]
	if !known {
		l.t.Fatalf("there is no step %q", s.Kind)
	}
	l.rand = rand.New(rand.NewPCG(s.Seed, 38))
	if len(l.vms) == 0 || len(l.vms) < 4 && l.oneIn(4) {
		pick(l, []func(){l.create, l.createServer})()
		return
	}
	kind.take(l, pick(l, l.vms))
}

// note logs what a step tries, so that the log of a failure tells the life.
func (l *life) note(format string, args ...any) {
	l.t.Helper()
	l.t.Logf(format, args...)
	evidence.Of(l.t).Step(format, args...)
}

// attempt runs a command, and ends the test unless that is refused exactly if the model says so, and then changes nothing. It reports
// whether the command was done.
func (l *life) attempt(refused bool, command func() error) bool {
	l.t.Helper()
	var before safeguardtest.Survey
	if refused {
		before = l.survey()
	}
	if err := command(); (err != nil) != refused {
		l.t.Fatalf("got %v, and the model says refused=%v", err, refused)
	}
	if refused {
		if changes := before.ChangedIn(l.survey()); len(changes) > 0 {
			l.t.Fatalf("the refusal has changed something: %q", changes)
		}
	}
	return !refused
}

func (l *life) survey() safeguardtest.Survey {
	l.t.Helper()
	return safeguardtest.Await(l.t, l.clientAt(l.on()[0]), inProject(""))
}

// compareProtections ends the test if the last step has weakened a protection without an event, or has cost restore points.
func (l *life) compareProtections() {
	l.t.Helper()
	now := safeguardtest.AwaitForce(l.t, l.clientAt(l.on()[0]), inProject(""))
	if untold, lost := l.last.UntoldIn(now), l.last.LostIn(now); len(untold)+len(lost) > 0 {
		l.t.Fatalf("without an event, it has weakened %q and lost %q", untold, lost)
	}
	l.last = now
}

func (l *life) create() {
	at, vm := l.host(), &modelVM{name: inProject(l.newName("m"))}
	req := api.CreateVM{Name: vm.name, CPUs: 1, MemoryBytes: 1 << 20, Image: inProject("base")}
	if l.oneIn(2) {
		req.Firmware, req.UserData = "uefi", []byte("#cloud-config\n")
	}
	if vm.hasCD = l.oneIn(2); vm.hasCD {
		req.CDROM = inProject("cd")
	}
	l.note("create %s at %s: %+v", vm.name, at, req.VMSettings)
	l.add(vm, sure(l.clientAt(at).CreateVM(l.t.Context(), req))(l.t), nil)
	if l.oneIn(3) {
		vm.sites = slices.Compact(slices.Sorted(slices.Values([]string{siteOf(at), pick(l, l.sites)})))
		l.note("bind %s to %v", vm, vm.sites)
		l.rule(api.SetPolicy{Name: vm.name, Sites: &vm.sites})
	}
	if vm.apart = pick(l, l.vms); vm.apart == vm || !l.allows(vm, at) {
		vm.apart = nil
	} else {
		l.note("keep %s apart from %s", vm, vm.apart)
		l.rule(api.SetPolicy{Name: vm.name, Apart: &[]string{vm.apart.name}})
	}
}

func (l *life) createServer() {
	name, zone := l.newName("s"), pick(l, append([]string{""}, l.sites...))
	l.note("OpenStack: create %s in zone %q", name, zone)
	vm := &modelVM{name: inProject(name), server: true, zone: zone, running: true}
	l.try(l.nova.create(l.host(), name, zone))
	l.add(vm, sure(l.client().VM(l.t.Context(), vm.name))(l.t), nil)
	if zone != "" && siteOf(vm.host) != zone {
		l.t.Fatalf("it is at %s", vm.host)
	}
}

func (l *life) power(vm *modelVM) {
	l.note("%s: running=%v", vm, !vm.running)
	switch {
	case vm.running:
		sure(l.client().StopVM(l.t.Context(), vm.name, l.oneIn(2)))(l.t)
	case l.oneIn(2):
		l.try(l.nova.act(l.host(), vm.name, `{"os-start": null}`))
	default:
		sure(l.client().StartVM(l.t.Context(), vm.name))(l.t)
	}
	vm.running = !vm.running
}

// scribble writes to each disk, as a guest would.
func (l *life) scribble(vm *modelVM) {
	for _, d := range vm.disks {
		block, value := l.rand.IntN(len(d.content)), byte(1+l.rand.IntN(255))
		l.note("write %d to block %d of %s", value, block, d.name)
		l.write(d.name, firstBlock+block, value)
		d.content[block] = value
	}
}

// byNova chooses the API that changes the disks of a VM. OpenStack changes none of a server that has failed.
func (l *life) byNova(vm *modelVM) bool {
	return l.oneIn(2) && l.nova.server(l.host(), vm.name).Status != "ERROR"
}

func (l *life) attach(vm *modelVM) {
	if len(vm.disks) > 2 {
		return
	}
	if len(l.loose) == 0 {
		d := &modelDisk{name: inProject(l.newName("v"))}
		at := l.host()
		l.note("create %s at %s", d.name, at)
		sure(l.client().CreateVolume(l.t.Context(), api.CreateVolume{Name: d.name, SizeBytes: diskBytes, At: placeOf(at)}))(l.t)
		l.loose = append(l.loose, d)
	}
	d, byNova := pick(l, l.loose), l.byNova(vm)
	owner := l.ownerOf(d.name)
	if p := sure(l.clientAt(owner).Placement(l.t.Context(), d.name))(l.t); slices.ContainsFunc(p.Sites, func(site string) bool { return !slices.Contains(l.sitesOf(vm), site) }) {
		return // its copies are where the VM may not be: the table of rules has that refusal
	}
	l.note("attach %s of %s to %s, by OpenStack: %v", d.name, owner, vm, byNova)
	if byNova {
		l.try(l.nova.attach(l.host(), vm.name, d.name))
	} else {
		if owner != vm.host {
			sure(l.client().Move(l.t.Context(), d.name, api.Move{To: placeOf(vm.host)}, nil))(l.t)
		}
		sure(l.client().ChangeVM(l.t.Context(), vm.name, api.ChangeVM{Attach: []string{d.name}}))(l.t)
	}
	vm.disks, l.loose, d.foreign = append(vm.disks, d), without(l.loose, d), true
}

func (l *life) detach(vm *modelVM) {
	d, byNova := vm.disks[len(vm.disks)-1], l.byNova(vm)
	if d == vm.disks[0] {
		return
	}
	l.note("detach %s from %s, by OpenStack: %v", d.name, vm, byNova)
	if byNova {
		// For OpenStack, a disk that was created with its VM is a part of the server and no attached volume.
		if !l.attempt(!d.foreign, func() error { return l.nova.detach(l.host(), vm.name, d.name) }) {
			return
		}
	} else {
		sure(l.client().ChangeVM(l.t.Context(), vm.name, api.ChangeVM{Detach: []string{d.name}}))(l.t)
	}
	vm.disks, l.loose = without(vm.disks, d), append(l.loose, d)
}

func (l *life) snapshot(vm *modelVM) {
	s := &modelSnapshot{name: l.newName("t"), vm: vm}
	l.note("snapshot %s@%s", vm, s.name)
	sure(l.client().SnapshotVM(l.t.Context(), vm.name, api.SnapshotVM{Snapshot: s.name}))(l.t)
	for _, d := range vm.disks {
		s.disks, s.contents = append(s.disks, d), append(s.contents, d.content)
	}
	l.snapshots = append(l.snapshots, s)
	l.scribble(vm)
}

func (l *life) clone(from *modelVM) {
	list := l.snapshotsOf(from)
	if len(list) == 0 || len(l.vms) > 4 {
		return
	}
	s, at := pick(l, list), l.host()
	vm := &modelVM{name: inProject(l.newName("c")), sites: from.sites, origin: s}
	l.note("clone %s@%s as %s at %s", from, s.name, vm.name, at)
	var got api.VM
	if l.attempt(!l.allows(vm, at), func() (err error) {
		got, err = l.clientAt(at).CreateVM(l.t.Context(), api.CreateVM{Name: vm.name, From: from.name, Snapshot: s.name})
		return err
	}) {
		l.add(vm, got, s.contents)
	}
}

func (l *life) rollback(vm *modelVM) {
	list := l.snapshotsOf(vm)
	if len(list) == 0 {
		return
	}
	if vm.running && !l.oneIn(3) {
		l.power(vm)
	}
	s := pick(l, list)
	l.note("roll back to %s@%s", vm, s.name)
	refused := vm.running
	for _, dry := range []bool{true, false} {
		req := api.RollbackVM{Snapshot: s.name, DryRun: dry, KeepNewer: true}
		if l.attempt(refused, func() error { return errOf(l.client().RollbackVM(l.t.Context(), vm.name, req)) }) && dry {
			l.compare()
		}
	}
	for i, d := range s.disks {
		if !refused && slices.Contains(vm.disks, d) {
			d.content = s.contents[i]
		}
	}
}

// protect places a VM at all sites that it may use.
func (l *life) protect(vm *modelVM) {
	sites := l.sitesOf(vm)
	l.note("place %s at %v", vm, sites)
	for _, d := range vm.disks {
		sure(l.client().SetPlacement(l.t.Context(), d.name, api.Placement{Sites: sites}))(l.t)
	}
}

func (l *life) migrate(vm *modelVM) {
	req := api.Migrate{To: pick(l, []string{"", pick(l, l.sites), placeOf(l.host())}), Cold: l.oneIn(4), DryRun: true}
	targets := l.targets(vm, req.To)
	if req.To == siteOf(vm.host) {
		targets = nil // it is there already
	}
	l.note("migrate %s: %+v, to one of %v", vm, req, targets)
	var plan, done api.Migration
	migrateInto := func(answer *api.Migration) bool {
		return l.attempt(len(targets) == 0, func() (err error) {
			*answer, err = l.client().MigrateVM(l.t.Context(), vm.name, req, nil)
			return err
		})
	}
	migrateInto(&plan)
	req.DryRun = false
	if migrateInto(&done) {
		l.arrived(vm, targets)
		if done.To != placeOf(vm.host) || plan.Disks != done.Disks || !slices.Contains(targets, hostAt(plan.To)) {
			l.t.Fatalf("planned %+v, done %+v", plan, done)
		}
	}
}

func (l *life) migrateServer(vm *modelVM) {
	if !vm.running {
		l.power(vm)
	}
	host, place := "null", vm.zone
	if l.oneIn(2) {
		place = placeOf(l.host())
		host = strconv.Quote(hostAt(place))
	}
	targets := l.targets(vm, place)
	l.note("OpenStack: migrate %s to %s, one of %v", vm, host, targets)
	action := `{"os-migrateLive": {"block_migration": "auto", "host": ` + host + `}}`
	if l.attempt(len(targets) == 0, func() error { return l.nova.act(l.host(), vm.name, action) }) {
		l.arrived(vm, targets)
	}
}

// replaceHost drains the host of a VM or any other, destroys it, and adds an empty one at its site.
func (l *life) replaceHost(vm *modelVM) {
	host := pick(l, []string{vm.host, l.host()})
	l.note("drain and destroy %s", host)
	plan := sure(l.client().DrainHost(l.t.Context(), host, api.DrainHost{DryRun: true}))(l.t)
	done := sure(l.client().DrainHost(l.t.Context(), host, api.DrainHost{}))(l.t)
	if plan.Err() != nil || done.Err() != nil || !slices.Equal(ways(plan), ways(done)) || plan.Volumes != done.Volumes {
		l.t.Fatalf("planned %+v, done %+v", plan, done)
	}
	dir := l.hosts[host].o.Dir
	l.off(host)
	l.try(os.RemoveAll(dir))
	for _, row := range done.VMs {
		l.arrivedDespiteAffinity(l.named(row.VM), hostAt(row.To), row.Warnings)
	}
	l.compare()
	l.compareSnapshots()
	sure(l.client().RemoveHost(l.t.Context(), host, api.RemoveOptions{}))(l.t)
	l.join(l.newName(siteOf(host) + "new"))
	l.settle()
}

func ways(d api.DrainReport) (list []string) {
	for _, row := range d.VMs {
		list = append(list, row.VM+" "+row.Way)
	}
	slices.Sort(list)
	return list
}

// loseHost switches off the host of a VM without warning, promotes the VM, and switches the host on again.
func (l *life) loseHost(vm *modelVM) {
	protected, lost := !l.oneIn(4), l.hosts[vm.host]
	if protected {
		l.protect(vm)
		l.awaitSpare(vm)
	}
	l.note("lose %s, the host of %s", vm.host, vm)
	l.off(vm.host)
	l.settle()
	others := slices.DeleteFunc(slices.Clone(l.vms), func(o *modelVM) bool { return o.host != vm.host })
	l.promote(vm, protected)
	l.serve(Options{Dir: lost.o.Dir, Name: lost.o.Name})
	l.settle()
	for _, o := range others {
		if o.host == lost.o.Name {
			testkit.Eventually(l.t, o.name+" has no guest", func() bool {
				now, err := l.hosts[o.host].VM(l.t.Context(), o.name)
				return err == nil && (now.State == api.VMStopped || now.State == api.VMFailed)
			})
			o.running = false
		}
	}
}

// promote promotes a VM if that loses nothing. If a disk would lose everything, it must be refused.
func (l *life) promote(vm *modelVM, protected bool) {
	plan := sure(l.client().Promote(l.t.Context(), vm.name, api.Promote{DryRun: true}))(l.t)
	reports := append([]api.PromoteReport{plan}, plan.Others...)
	refused := slices.ContainsFunc(reports, func(r api.PromoteReport) bool { return r.Anew })
	if protected && slices.ContainsFunc(reports, func(r api.PromoteReport) bool { return r.Anew || r.Epochs > 0 }) {
		l.t.Fatalf("it had copies, and would lose %+v", reports)
	} else if !protected && !refused {
		return // the lost host may have writes that it has not committed
	}
	if byNova := protected && len(l.targets(vm, vm.zone)) > 0 && l.oneIn(2); byNova {
		l.note("OpenStack: evacuate %s", vm)
		targets := l.targets(vm, vm.zone)
		l.try(l.nova.evacuate(l.host(), vm.name))
		l.arrived(vm, targets)
		return
	}
	l.note("promote %s to %s", vm, plan.To)
	var done api.PromoteReport
	if l.attempt(refused, func() (err error) {
		done, err = l.client().Promote(l.t.Context(), vm.name, api.Promote{})
		return err
	}) {
		if len(done.Others) != len(plan.Others) || done.Epochs != plan.Epochs {
			l.t.Fatalf("planned %+v, done %+v", plan, done)
		}
		l.arrivedDespiteAffinity(vm, done.To, done.Warnings)
		vm.running = false
		l.compareDisks(vm)
	}
}

// remove removes a VM, after those of its snapshots from which nothing was cloned.
func (l *life) remove(vm *modelVM) {
	for _, s := range l.snapshotsOf(vm) {
		l.removeSnapshot(s)
	}
	refused := len(l.snapshotsOf(vm)) > 0 || slices.ContainsFunc(vm.disks, func(d *modelDisk) bool { return !d.foreign && l.inSnapshot(d) })
	if byNova := !refused && l.oneIn(2); byNova {
		l.note("OpenStack: delete %s", vm)
		l.try(l.nova.remove(l.host(), vm.name))
	} else if !refused || !vm.server {
		l.note("remove %s", vm)
		for _, dry := range []bool{true, false} {
			options := api.RemoveOptions{Force: true, DryRun: dry}
			l.attempt(refused, func() error { return errOf(l.client().RemoveVM(l.t.Context(), vm.name, options)) })
		}
		vm.disks[0].foreign = vm.disks[0].foreign || vm.server // it was made as a volume, which only OpenStack removes with the server
	}
	if !refused {
		l.drop(vm)
	}
}

func (l *life) removeSnapshot(s *modelSnapshot) {
	l.note("remove %s@%s", s.vm, s.name)
	cloned := slices.ContainsFunc(l.vms, func(vm *modelVM) bool { return vm.origin == s })
	for _, d := range slices.Backward(sure(l.client().VM(l.t.Context(), s.vm.name))(l.t).SnapshotDisks[s.name]) {
		name := d.Volume + "@" + s.name
		if !l.attempt(cloned, func() error {
			return errOf(l.client().Remove(l.t.Context(), api.KindVolume, name, api.RemoveOptions{}))
		}) {
			return
		}
	}
	l.snapshots = without(l.snapshots, s)
}

// removeAll removes the newest things first, because clones need their sources.
func (l *life) removeAll() {
	for len(l.vms) > 0 {
		vm := l.vms[len(l.vms)-1]
		if l.remove(vm); slices.Contains(l.vms, vm) {
			l.t.Fatalf("%s cannot be removed", vm)
		}
	}
	for _, d := range l.loose {
		sure(l.client().Remove(l.t.Context(), api.KindVolume, d.name, api.RemoveOptions{}))(l.t)
	}
	l.loose = nil
	l.compare()
	for _, name := range []string{"base", "cd"} {
		sure(l.client().Remove(l.t.Context(), api.KindImage, inProject(name), api.RemoveOptions{}))(l.t)
	}
}

func hostAt(place string) string { return place[strings.Index(place, "/")+1:] }
