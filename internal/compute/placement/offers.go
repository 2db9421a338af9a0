package placement

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

const (
	// offersAge is how long the offers of a host, or its silence, are believed.
	offersAge = time.Minute
	// probePatience is how long a new VM waits for a host that has never said what it offers: it may run its probes first.
	probePatience = 10 * time.Second
	// successorPatience is the same while a guest is down.
	successorPatience = time.Second / 2
)

// earlier is taken for the offers of a host whose release cannot be asked.
var earlier = []string{vmm.EquippedModel, vmm.PlainModel, vmm.CPUModel}

// offers remembers what the hypervisor of each host has. That of a host which is down stays known.
type offers struct {
	mu    sync.Mutex
	known map[meta.HostID]offer
}

type offer struct {
	list  []string // nil: it has never answered; empty: it runs no VMs
	asked time.Time
}

func (o *offers) of(host meta.HostID) offer {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.known[host]
}

// note records an answer; nil for none.
func (o *offers) note(host meta.HostID, list []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.known == nil {
		o.known = map[meta.HostID]offer{}
	}
	if list == nil {
		list = o.known[host].list
	}
	o.known[host] = offer{list, time.Now()}
}

// learnOffers asks some hosts of a view again, each at most for patience: those whose answer is old, or lacks one of needs.
func (p *Placer) learnOffers(ctx context.Context, v *View, patience time.Duration, needs []string, which func(*schedule.Host) bool) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for i := range v.Hosts {
		h, disk := &v.Hosts[i], v.Disks[v.Hosts[i].Name]
		was := p.offers.of(disk)
		if p.Offers == nil || !which(h) || time.Since(was.asked) < offersAge && len(h.Lacks(needs)) == 0 {
			continue
		}
		limit := patience
		if !was.asked.IsZero() {
			limit = min(patience, measureTimeout)
		}
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			list, err := p.Offers(ctx, disk)
			if errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrVersion) {
				list = earlier
			}
			p.offers.note(disk, list)
			h.Offers = p.offers.of(disk).list
		})
	}
}

// OffersFor returns the offers of each host at which a VM of a name may run. Hosts that never answered are left out.
func (p *Placer) OffersFor(ctx context.Context, name string) (list [][]string) {
	v := p.viewFor(&Query{Request: schedule.Request{Machine: name}, New: &schedule.Machine{}, Copy: true})
	rules := v.subject().Rules
	allowed := func(h *schedule.Host) bool { return rules.Allows(h.Site) && h.Mark != meta.MarkLeaving }
	p.learnOffers(ctx, v, probePatience, nil, allowed)
	for _, h := range v.Hosts {
		if allowed(&h) && len(h.Offers) > 0 {
			list = append(list, h.Offers)
		}
	}
	return list
}

// subject returns what the query of viewFor is about.
func (v *View) subject() *schedule.Machine { return &v.Machines[len(v.Machines)-1] }

// learnFor asks the hosts of a ranking for their offers, if one of the VMs needs any.
func (p *Placer) learnFor(ctx context.Context, v *View, r schedule.Ranking, machines ...schedule.Machine) {
	var needs []string
	for i := range machines {
		needs = append(needs, machines[i].Needs...)
	}
	if needs = slices.Compact(slices.Sorted(slices.Values(needs))); len(needs) == 0 {
		return
	}
	p.learnOffers(ctx, v, measureTimeout, needs, func(h *schedule.Host) bool {
		return !h.Stale && slices.ContainsFunc(r.Hosts, func(c schedule.Candidate) bool { return c.Host == h.Name })
	})
}
