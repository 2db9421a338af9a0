package host

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/vmm"
	"scstore/vmm/qemu"
)

// fleet is a cluster in this process, with guests as its hypervisors. A host is named after its site: a1, a2, b1.
type fleet struct {
	t     *testing.T
	real  vmm.Hypervisor
	hosts map[string]running // that are switched on
	names []string           // of all hosts, in the order in which they joined
	tune  func(*Options)

	drilled sync.Map // by the name of a VM: a func(host string, s vmm.Spec) bool that says whether its clone answers
}

func newFleet(t *testing.T, names ...string) *fleet {
	t.Helper()
	return (&fleet{t: t, tune: func(*Options) {}}).open(names)
}

func (f *fleet) open(names []string) *fleet {
	f.t.Helper()
	f.real, f.hosts = qemu.New(qemu.Options{Dir: f.t.TempDir(), Logger: slog.New(slog.DiscardHandler)}), map[string]running{}
	return f.grow(names...)
}

// grow adds new hosts, and waits until the cluster has settled. Free votes go to those of them that are active first, so
// a test that depends on the voters adds those before the others.
func (f *fleet) grow(names ...string) *fleet {
	f.t.Helper()
	for _, name := range names {
		f.join(name)
	}
	f.settle()
	return f
}

// join adds a new host.
func (f *fleet) join(name string) {
	f.t.Helper()
	o := Options{Name: name, Site: name[:1]}
	if len(f.names) > 0 {
		o.Site, o.Join = "", sure(f.any().NewToken(f.t.Context(), api.NewToken{Site: name[:1]}))(f.t).Text
	}
	f.names = append(f.names, name)
	f.serve(o)
}

func (f *fleet) serve(o Options) {
	f.t.Helper()
	o.hypervisor = &guests{Hypervisor: f.real, list: map[meta.VMID]*guest{}, examine: func(s vmm.Spec) bool {
		_, name, _ := strings.Cut(s.Name, "/")
		examine, known := f.drilled.Load(name)
		return known && examine.(func(string, vmm.Spec) bool)(o.Name, s)
	}}
	f.tune(&o)
	f.hosts[o.Name] = serveHost(f.t, o)
}

// settle waits until all hosts are active, and those vote that should. A host that was restarted has another port, and
// every host has to know that one before the next is switched off.
func (f *fleet) settle() {
	f.t.Helper()
	for _, h := range f.hosts {
		testkit.Eventually(f.t, "the cluster has settled for "+h.o.Name, func() bool {
			c, err := h.Cluster(f.t.Context())
			var stay []string
			for _, p := range c.Hosts {
				if p.State == "active" && p.Leaving == nil {
					stay = append(stay, p.Site)
				}
			}
			return err == nil && c.Majority && !slices.ContainsFunc(c.Hosts, func(p api.Peer) bool { return p.State == "joining" }) &&
				!slices.ContainsFunc(f.on(), func(name string) bool {
					return !slices.ContainsFunc(c.Hosts, func(p api.Peer) bool {
						return p.Name == name && slices.Contains(p.Addresses, f.hosts[name].cluster.Addr())
					})
				}) &&
				!slices.ContainsFunc(c.Groups, func(g api.Group) bool {
					return g.Leader == "" || len(g.Voters) != votersFor(stay, f.names[0][:1])
				})
		})
	}
}

// votersFor returns the number of voters that docs/sites.md gives for hosts at some sites.
func votersFor(sites []string, first string) int {
	atFirst := len(slices.DeleteFunc(slices.Clone(sites), func(site string) bool { return site != first }))
	switch {
	case len(sites) < 3:
		return 1
	case len(sites) >= 5 && atFirst != 2 && len(slices.Compact(slices.Sorted(slices.Values(sites)))) <= 2:
		return 5
	}
	return 3
}

// on returns the hosts that are switched on.
func (f *fleet) on() []string {
	return slices.DeleteFunc(slices.Clone(f.names), func(name string) bool { _, on := f.hosts[name]; return !on })
}

func (f *fleet) any() running { return f.hosts[f.on()[0]] }

// off switches a host off, with its guests.
func (f *fleet) off(name string) {
	f.t.Helper()
	h := f.hosts[name]
	delete(f.hosts, name)
	var others []running
	for _, other := range f.hosts {
		others = append(others, other)
	}
	h.stopFor(f.t, others...)
}

// sure returns a function that returns a value, or ends the test with an error.
func sure[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func (f *fleet) try(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// diskBytes is the size of the disks and images of a fleet.
const diskBytes = 16 * scstore.BlockSize

// image imports an image that a BIOS would boot. Its first block tells its name.
func (f *fleet) image(host, name string) []byte {
	f.t.Helper()
	content := make([]byte, diskBytes)
	copy(content, name)
	content[510], content[511] = 0x55, 0xaa
	i := sure(f.hosts[host].BeginImport(f.t.Context(), name, "", diskBytes))(f.t)
	f.try(i.WriteAt(content[:scstore.BlockSize], 0))
	sure(i.Commit(f.t.Context()))(f.t)
	return content
}

// vm creates a VM with one empty disk of its name, or as the request says.
func (f *fleet) vm(host string, req api.CreateVM) {
	f.t.Helper()
	if req.CPUs, req.MemoryBytes = 1, max(req.MemoryBytes, 1<<20); req.Image == "" && req.Volumes == nil {
		sure(f.hosts[host].CreateVolume(f.t.Context(), api.CreateVolume{Name: req.Name, SizeBytes: diskBytes}))(f.t)
		req.Volumes = []string{req.Name}
	}
	sure(f.hosts[host].CreateVM(f.t.Context(), req))(f.t)
}

// hostOf returns the host of a VM, without its site.
func (f *fleet) hostOf(vm string) string {
	f.t.Helper()
	_, host, _ := strings.Cut(sure(f.any().VM(f.t.Context(), vm))(f.t).Host, "/")
	return host
}

// write writes one block of a volume at its owner, as a guest would.
func (f *fleet) write(volume string, block int, value byte) {
	f.t.Helper()
	v := f.any().mustGet(f.t, volume)
	owner := f.hosts[v.Where.Owner]
	owner.mustGet(f.t, volume)
	c := owner.dial(f.t, "/"+v.ID.String())
	write(f.t, c, fill(value, scstore.BlockSize), int64(block)*scstore.BlockSize)
	f.try(c.Close())
}

// read returns the content of a volume, a snapshot or an image at a host.
func (f *fleet) read(host, name string) []byte {
	f.t.Helper()
	sure(f.hosts[host].Names.Ready(f.t.Context(), name))(f.t)
	c, got := f.hosts[host].dial(f.t, name), make([]byte, diskBytes)
	f.try(c.ReadAt(f.t.Context(), got, 0))
	f.try(c.Close())
	return got
}

// wantBlock checks one block of a volume at a host.
func (f *fleet) wantBlock(host, name string, block int, value byte) {
	f.t.Helper()
	if got := f.read(host, name)[block*scstore.BlockSize:][:scstore.BlockSize]; !bytes.Equal(got, fill(value, scstore.BlockSize)) {
		f.t.Fatalf("block %d of %s at %s begins with %d, want %d", block, name, host, got[0], value)
	}
}

// holders returns the hosts with a complete copy of a volume's head, by the latest decisions.
func (f *fleet) holders(name string) (hosts []string) {
	f.t.Helper()
	h := f.any()
	sure(h.Names.Ready(f.t.Context(), name))(f.t)
	var inode scstore.Inode
	names := sure(h.Census.NamesByID())(f.t)
	f.try(h.cluster.View(meta.GroupNamespace, func(s *meta.State) {
		for id, has := range names {
			if has == name {
				inode, _ = s.Inode(id)
			}
		}
	}))
	var disks []meta.HostID
	f.try(h.cluster.Read(f.t.Context(), inode.Group, func(s *meta.State) {
		record, _ := s.Get(inode.ID)
		disks = s.CompleteHolders(inode.ID, record.Head)
	}))
	for _, disk := range disks {
		hosts = append(hosts, strings.Fields(h.cluster.HostName(disk))[0])
	}
	slices.Sort(hosts)
	return hosts
}

// awaitCopies waits until so many hosts have all that was written to some volumes.
func (f *fleet) awaitCopies(n int, names ...string) {
	f.t.Helper()
	for _, name := range names {
		testkit.Eventually(f.t, fmt.Sprintf("%s has %d copies", name, n), func() bool {
			v, err := f.any().Get(f.t.Context(), api.KindVolume, name)
			return len(f.holders(name)) == n && (err != nil || v.Where.OnlyBytes == 0 && v.Where.Unknown == "")
		})
	}
}

// drain drains a host, and ends the test unless it can be switched off then.
func (f *fleet) drain(host string) api.DrainReport {
	f.t.Helper()
	d := sure(f.hosts[host].DrainHost(f.t.Context(), host, api.DrainHost{}))(f.t)
	f.try(d.Err())
	return d
}

func (f *fleet) rule(req api.SetPolicy) {
	f.t.Helper()
	sure(f.any().SetPolicy(f.t.Context(), req))(f.t)
	for _, h := range f.hosts {
		sure(h.Policies(f.t.Context()))(f.t) // so that it knows the rule
	}
}
