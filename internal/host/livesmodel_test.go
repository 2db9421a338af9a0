package host

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// model is what a cluster should have. It knows the rules, and nothing of how hosts keep them.
type model struct {
	vms       []*modelVM // the oldest first
	loose     []*modelDisk
	snapshots []*modelSnapshot
}

type modelVM struct {
	name, host string
	running    bool
	disks      []*modelDisk
	parts      []string // its seed and firmware variables
	hasCD      bool
	server     bool   // OpenStack has created it
	zone       string // which that request named
	sites      []string
	apart      *modelVM
	origin     *modelSnapshot
	moment     *modelSnapshot // the first restore point of its history, which is never thinned out
}

func (vm *modelVM) String() string { return vm.name + " at " + vm.host }

// firstBlock is where a content begins: an image has its name before it.
const firstBlock = 1

// content has the value with which each block is filled.
type content [4]byte

type modelDisk struct {
	name    string
	content content
	foreign bool // it was attached, so it outlives its VM
}

type modelSnapshot struct {
	name     string
	vm       *modelVM
	disks    []*modelDisk
	contents []content
}

func without[T comparable](list []T, x T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(o T) bool { return o == x })
}

// add enters a new VM, whose disks have some contents, or none.
func (m *model) add(vm *modelVM, created api.VM, contents []content) {
	vm.host = hostAt(created.Host)
	for _, d := range created.Disks {
		if d.Seed || d.Variables {
			vm.parts = append(vm.parts, d.Volume)
		} else {
			vm.disks = append(vm.disks, &modelDisk{name: d.Volume})
		}
	}
	for i, c := range contents {
		vm.disks[i].content = c
	}
	m.vms = append(m.vms, vm)
}

func (m *model) drop(vm *modelVM) {
	m.vms = without(m.vms, vm)
	for _, d := range vm.disks {
		if d.foreign {
			m.loose = append(m.loose, d)
		}
	}
}

func (m *model) named(name string) *modelVM {
	return m.vms[slices.IndexFunc(m.vms, func(vm *modelVM) bool { return vm.name == name })]
}

func (m *model) snapshotsOf(vm *modelVM) []*modelSnapshot {
	return slices.DeleteFunc(slices.Clone(m.snapshots), func(s *modelSnapshot) bool { return s.vm != vm })
}

func (m *model) inSnapshot(d *modelDisk) bool {
	return slices.ContainsFunc(m.snapshots, func(s *modelSnapshot) bool { return slices.Contains(s.disks, d) })
}

func (l *life) sitesOf(vm *modelVM) []string {
	if vm.sites != nil {
		return vm.sites
	}
	return l.sites
}

// rivals returns the VMs that a VM at a host would be too near to. Apart means at another site, if there are several.
func (l *life) rivals(vm *modelVM, host string) []*modelVM {
	return slices.DeleteFunc(slices.Clone(l.vms), func(o *modelVM) bool {
		return vm.apart != o && o.apart != vm || o.host != host && (len(l.sites) == 1 || siteOf(o.host) != siteOf(host))
	})
}

func (l *life) allows(vm *modelVM, host string) bool {
	return slices.Contains(l.sitesOf(vm), siteOf(host)) && len(l.rivals(vm, host)) == 0
}

// targets returns the hosts at a place to which a VM may move.
func (l *life) targets(vm *modelVM, place string) []string {
	return slices.DeleteFunc(l.on(), func(host string) bool {
		return host == vm.host || !l.allows(vm, host) || !slices.Contains([]string{"", siteOf(host), placeOf(host)}, place)
	})
}

// arrived enters the new host of a VM, which must be one of some.
func (l *life) arrived(vm *modelVM, targets []string) {
	l.t.Helper()
	if vm.host = l.hostOf(vm.name); !slices.Contains(targets, vm.host) {
		l.t.Fatalf("%s, want one of %v", vm, targets)
	}
}

// arrivedDespiteAffinity enters the new host of a VM that had to move. An affinity rule that gave way is withdrawn.
func (l *life) arrivedDespiteAffinity(vm *modelVM, host string, warnings []string) {
	l.t.Helper()
	vm.host = host
	for _, rival := range l.rivals(vm, host) {
		if !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "apart from "+rival.name) }) {
			continue // compare finds it, unless the rival moves too
		}
		for _, x := range []*modelVM{vm, rival} {
			if x.apart == vm || x.apart == rival {
				x.apart = nil
				l.rule(api.SetPolicy{Name: x.name, Apart: &[]string{}})
			}
		}
	}
}

func (l *life) ownerOf(volume string) string {
	l.t.Helper()
	return l.hosts[l.host()].mustGet(l.t, volume).Where.Owner
}

// awaitSpare waits until one other host has all volumes of a VM, with all that was written.
func (l *life) awaitSpare(vm *modelVM) {
	l.t.Helper()
	var lacks string
	testkit.Wait{Explain: func() { l.t.Log(lacks) }}.Until(l.t, vm.name+" has a second copy", func() bool {
		for _, name := range vm.volumes() {
			where := l.hosts[vm.host].mustGet(l.t, name).Where
			if holders := l.holders(name); where.OnlyBytes > 0 || where.Unknown != "" || len(without(holders, vm.host)) == 0 {
				lacks = fmt.Sprintf("%s is at %v: %+v", name, holders, where)
				return false
			}
		}
		return true
	})
}

func (vm *modelVM) volumes() []string {
	names := slices.Clone(vm.parts)
	for _, d := range vm.disks {
		names = append(names, d.name)
	}
	slices.Sort(names)
	return names
}

// compare ends the test unless any host describes the model, the rules hold, and the disks have their contents.
func (l *life) compare() {
	l.t.Helper()
	var want, got []string
	testkit.Wait{Explain: func() { l.note("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n")) }}.Until(l.t, "the cluster equals the model", func() bool {
		want, got = l.describeModel(), l.describeCluster()
		return slices.Equal(got, want)
	})
	for _, vm := range l.vms {
		if !l.allows(vm, vm.host) {
			l.t.Fatalf("%s breaks a rule: sites %v, rivals %v", vm, vm.sites, l.rivals(vm, vm.host))
		}
		l.compareDisks(vm)
	}
	for _, d := range l.loose {
		l.wantContent(l.ownerOf(d.name), d.name, d.content)
	}
}

func (l *life) describeModel() (lines []string) {
	for _, vm := range l.vms {
		lines = append(lines, fmt.Sprint(vm, " running=", vm.running, " cd=", vm.hasCD, " ", vm.volumes()))
		lines = append(lines, vm.volumes()...)
	}
	for _, d := range l.loose {
		lines = append(lines, d.name)
	}
	for _, s := range l.snapshots {
		lines = append(lines, s.vm.name+"@"+s.name)
	}
	slices.Sort(lines)
	return lines
}

func (l *life) describeCluster() (lines []string) {
	h := l.any()
	for _, listed := range sure(h.VMs(l.t.Context()))(l.t) {
		vm, err := h.VM(l.t.Context(), listed.Name)
		if err != nil {
			return []string{err.Error()}
		}
		var volumes []string
		for _, d := range vm.Disks {
			volumes = append(volumes, d.Volume)
		}
		slices.Sort(volumes)
		lines = append(lines, fmt.Sprint(vm.Name, " at ", hostAt(vm.Host), " running=", vm.State == api.VMRunning, " cd=", vm.CDROM != "", " ", volumes))
		for _, s := range vm.Snapshots {
			lines = append(lines, vm.Name+"@"+s)
		}
	}
	for _, v := range sure(h.List(l.t.Context(), api.KindVolume))(l.t) {
		lines = append(lines, v.Name)
	}
	slices.Sort(lines)
	return lines
}

// compareDisks reads the disks of a VM at its host, and checks that its own have no copy at a forbidden site.
func (l *life) compareDisks(vm *modelVM) {
	l.t.Helper()
	for _, d := range vm.disks {
		l.wantContent(vm.host, d.name, d.content)
		if holders := l.holders(d.name); !d.foreign && slices.ContainsFunc(holders, func(h string) bool { return !slices.Contains(l.sitesOf(vm), siteOf(h)) }) {
			l.t.Fatalf("%s has copies at %v, and may only be at %v", d.name, holders, vm.sites)
		}
	}
}

// compareSnapshots reads the snapshots and CDs. A read fetches them, so it would hide a step that forgets them if it
// followed each step.
func (l *life) compareSnapshots() {
	l.t.Helper()
	for _, s := range l.snapshots {
		for i, d := range s.disks {
			l.wantContent(l.ownerOf(d.name), d.name+"@"+s.name, s.contents[i])
		}
	}
	for _, vm := range l.vms {
		if s := vm.moment; s != nil {
			l.wantContent(vm.host, s.disks[0].name+"@"+s.name, s.contents[0])
		}
	}
	if !bytes.Equal(l.read(l.host(), inProject("cd")), l.cd) {
		l.t.Fatal("the CD has changed")
	}
}

func (l *life) wantContent(host, name string, want content) {
	l.t.Helper()
	got := l.read(host, name)
	for i, value := range want {
		if block := got[(firstBlock+i)*scstore.BlockSize:][:scstore.BlockSize]; !bytes.Equal(block, fill(value, scstore.BlockSize)) {
			l.t.Fatalf("block %d of %s at %s begins with %d, want %d", i, name, host, block[0], value)
		}
	}
}
