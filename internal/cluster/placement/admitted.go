package placement

import (
	"maps"
	"slices"
	"sync"

	"scstore/consensus/meta"
)

// admitted has the names of the VMs, volumes and images that this host is creating. The log has no record of them yet.
type admitted struct {
	mu    sync.Mutex
	names map[string]int // how many commands create each
}

func (a *admitted) add(name string, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.names == nil {
		a.names = map[string]int{}
	}
	if a.names[name] += n; a.names[name] == 0 {
		delete(a.names, name)
	}
}

// BeginCreation is Admit for this host, here. Creating lists the name until the caller calls end, which it does once
// the log has the record. The name is listed before the host's mark is read, and a drain reads the list after it has
// set the mark. So one of the two sees the other.
func (p *Placer) BeginCreation(here meta.HostID, name string, sites []meta.SiteID, isVM bool) (end func(), err error) {
	p.admitted.add(name, 1)
	end = sync.OnceFunc(func() { p.admitted.add(name, -1) })
	if err := p.Admit(here, name, sites, isVM); err != nil {
		end()
		return nil, err
	}
	return end, nil
}

// Creating returns the names of the VMs, volumes and images that this host is creating.
func (p *Placer) Creating() []string {
	p.admitted.mu.Lock()
	defer p.admitted.mu.Unlock()
	return slices.Collect(maps.Keys(p.admitted.names))
}
