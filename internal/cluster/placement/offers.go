package placement

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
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
var earlier = api.Offers{Parts: []string{vmm.EquippedModel, vmm.PlainModel, vmm.CPUModel}}

// offers remembers what the hypervisor of each host has. That of a host which is down stays known.
type offers struct {
	mu    sync.Mutex
	known map[meta.HostID]offer
}

type offer struct {
	list  []string // nil: it has never answered; empty: it runs no VMs
	accel string   // as vmm.Accel.Name; empty if that is unknown
	asked time.Time
}

// describe tells the scheduler what a host offers.
func (o offer) describe(h *schedule.Host) {
	switch h.Offers, h.Accel = o.list, schedule.AccelUnknown; {
	case o.accel == vmm.KVM:
		h.Accel = schedule.AccelKVM
	case o.accel != "":
		h.Offers, h.Accel = vmm.Accel{Name: o.accel, Parts: o.list}.Bootable(), schedule.AccelEmulated
	case o.list != nil && len(o.list) == 0:
		h.Accel = schedule.AccelNone
	}
}

func (o *offers) of(host meta.HostID) offer {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.known[host]
}

// note records an answer, which has no parts if there was none, and returns what is known then.
func (o *offers) note(host meta.HostID, got api.Offers) offer {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.known == nil {
		o.known = map[meta.HostID]offer{}
	}
	now := o.known[host]
	if now.asked = time.Now(); got.Parts != nil {
		now.list, now.accel = got.Parts, got.Accel
	}
	o.known[host] = now
	return now
}

// forgetSilence lets those of some hosts be asked again at once that have never answered.
func (o *offers) forgetSilence(hosts ...meta.HostID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, host := range hosts {
		if o.known[host].list == nil {
			delete(o.known, host)
		}
	}
}

// HasKVM reports whether a host has said that it runs guests on KVM, when it was last asked.
func (p *Placer) HasKVM(host meta.HostID) bool { return p.offers.of(host).accel == vmm.KVM }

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
			got, err := p.Offers(ctx, disk)
			if errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrVersion) {
				got = earlier
			} else if err != nil {
				got = api.Offers{}
			}
			p.offers.note(disk, got).describe(h)
		})
	}
}

// OffersFor returns the offers of each host at which a VM of a name may run. Hosts that never answered are left out.
// So are those that emulate, if one of the others has KVM and accel says that the VM's own host has it: they would
// take from every guest on KVM what the emulator lacks. Hosts that lacked a wanted part are asked again.
func (p *Placer) OffersFor(ctx context.Context, name, accel string, wanted []string) (list [][]string) {
	v := p.viewFor(&Query{Machine: name, New: &schedule.Machine{}, Copy: true})
	rules := v.subject().Rules
	allowed := func(h *schedule.Host) bool { return rules.Allows(h.Site) && h.Mark != meta.MarkLeaving }
	p.learnOffers(ctx, v, probePatience, wanted, allowed)
	onKVM := accel == vmm.KVM && slices.ContainsFunc(v.Hosts, func(h schedule.Host) bool { return allowed(&h) && h.Accel == schedule.AccelKVM })
	for _, h := range v.Hosts {
		if o := p.offers.of(v.Disks[h.Name]); allowed(&h) && len(o.list) > 0 && (!onKVM || h.Accel != schedule.AccelEmulated) {
			list = append(list, o.list)
		}
	}
	return list
}

// subject returns what the query of viewFor is about.
func (v *View) subject() *schedule.Machine { return &v.Machines[len(v.Machines)-1] }

// learnFor asks those of some hosts that are not stale for their offers, unless only data need a host.
func (p *Placer) learnFor(ctx context.Context, v *View, patience time.Duration, which func(*schedule.Host) bool, machines ...schedule.Machine) {
	var needs []string
	guests := false
	for i := range machines {
		needs, guests = append(needs, machines[i].Needs...), guests || !machines[i].Data
	}
	if guests {
		p.learnOffers(ctx, v, patience, slices.Compact(slices.Sorted(slices.Values(needs))), func(h *schedule.Host) bool { return !h.Stale && which(h) })
	}
}

// Learn adds what the hosts of a view offer to its VMs. It waits for those that are not stale, at most for patience.
func (p *Placer) Learn(ctx context.Context, v *View, patience time.Duration) {
	p.learnFor(ctx, v, min(patience, measureTimeout), func(*schedule.Host) bool { return true }, v.Machines...)
}

// among returns a function that reports whether a host is a candidate of a ranking.
func among(r schedule.Ranking) func(*schedule.Host) bool {
	return func(h *schedule.Host) bool {
		return slices.ContainsFunc(r.Hosts, func(c schedule.Candidate) bool { return c.Host == h.Name })
	}
}
