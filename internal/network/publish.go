package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/net/ddns"
)

const (
	// publishPeriod is how often the leader checks where names should point.
	publishPeriod = 2 * time.Second
	// republishPeriod is how often it sets them although nothing has changed, or after a failure.
	republishPeriod = time.Minute
)

// termsOf reads the terms in a request. Errors: ErrInvalid.
func termsOf(req api.Exposed) (t meta.Terms, err error) {
	var clients []string
	for _, text := range req.From {
		p, err := parsePeer(text)
		if err != nil || text == "" {
			return t, scstore.Hint(fmt.Errorf("clients %q: %w", text, scstore.ErrInvalid), "write an address, or a subnet such as 192.0.2.0/24")
		}
		clients = append(clients, p.String())
	}
	t = meta.Terms{From: strings.Join(clients, " "), Name: strings.TrimSuffix(req.Name, "."), Server: req.Server}
	if req.Key != "" {
		t.Key, err = ddns.Key(req.Key)
	}
	return t, err
}

func nameOf(t meta.Terms) ddns.Name { return ddns.Name{Name: t.Name, Server: t.Server, Key: t.Key} }

// targets returns the addresses of the hosts that answer: those of the port's site if there are any, else all.
// Resolvers do not keep an order, so the others are left out.
func (n *Networks) targets(e meta.Exposed) (near []netip.Addr, err error) {
	list, _, err := n.read()
	if err != nil {
		return nil, err
	}
	hosts, err := n.hosts()
	site, silent := meta.SiteID(""), n.o.Cluster.Silent()
	for _, network := range list {
		if i := slices.IndexFunc(network.Ports, func(p meta.Port) bool { return p.Name == e.Port }); i >= 0 && network.Name == e.Network {
			site = hosts[network.Ports[i].Host].Site
		}
	}
	var all []netip.Addr
	for _, h := range hosts {
		if own := advertised(h); len(own) > 0 && h.State == meta.HostActive && !silent[h.Disk] {
			if all = append(all, own[0]); h.Site == site {
				near = append(near, own[0])
			}
		}
	}
	switch {
	case err == nil && len(all) == 0:
		err = scstore.Hint(fmt.Errorf("no host has an address for name %s: %w", e.Name, scstore.ErrInvalid), "on each host, %s", shell.Host().RestartWith("advertise", "ADDRESS:PORT"))
	case len(near) == 0:
		near = all
	}
	return slices.Compact(slices.SortedFunc(slices.Values(near), netip.Addr.Compare)), err
}

// exposeWith exposes a port. A name is set at once, so that a wrong key is an error of the command.
func (n *Networks) exposeWith(ctx context.Context, e meta.Exposed) error {
	_, before, err := n.read()
	i := slices.IndexFunc(before, func(was meta.Exposed) bool { return was.Listen == e.Listen })
	switch {
	case err != nil:
	case e.Terms == meta.Terms{}: // as earlier releases do it; it removes no terms by mistake
		_, err = n.o.Cluster.Propose(ctx, meta.GroupNamespace, meta.Expose{Exposed: e})
	default:
		err = n.decide(ctx, meta.ExposeWith{Exposed: e})
	}
	if err != nil || e.Name == "" {
		return err
	}
	addresses, err := n.targets(e)
	if err == nil {
		err = nameOf(e.Terms).Set(ctx, addresses)
	}
	if err == nil {
		return nil
	}
	var undo meta.Op = meta.Unexpose{Listen: e.Listen}
	if i >= 0 {
		undo = meta.ExposeWith{Exposed: before[i]}
	}
	return errors.Join(err, n.decide(context.WithoutCancel(ctx), undo))
}

// published is the last update of a name.
type published struct {
	addresses []netip.Addr
	at        time.Time
}

// publish keeps the names of exposed ports up to date until ctx ends. Only the leader does it, which has a
// majority: a host that is cut off would take all others for lost.
func (n *Networks) publish(ctx context.Context) {
	again := time.NewTicker(publishPeriod)
	defer again.Stop()
	for done := map[ddns.Name]published{}; ; {
		select {
		case <-again.C:
		case <-ctx.Done():
			return
		}
		wanted, err := n.namedPorts()
		if leader, _ := n.o.Cluster.Leader(meta.GroupNamespace); err != nil || leader != n.o.Here {
			clear(done)
			continue
		}
		maps.DeleteFunc(done, func(name ddns.Name, _ published) bool { _, stays := wanted[name]; return !stays })
		for name, e := range wanted {
			addresses, err := n.targets(e)
			if last := done[name]; slices.Equal(last.addresses, addresses) && time.Since(last.at) < republishPeriod {
				continue
			}
			if done[name] = (published{addresses, time.Now()}); err == nil {
				err = name.Set(ctx, addresses)
			}
			if err != nil && ctx.Err() == nil {
				n.o.Logger.Warn("cannot update the name of an exposed port", "name", name.Name, "err", err)
			}
		}
	}
}

// namedPorts returns the exposed ports by their names. Of several with one name, the lowest counts.
func (n *Networks) namedPorts() (map[ddns.Name]meta.Exposed, error) {
	named := map[ddns.Name]meta.Exposed{}
	err := n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) {
		for _, e := range slices.Backward(s.ExposedPorts()) {
			if e.Name != "" {
				named[nameOf(e.Terms)] = e
			}
		}
	})
	return named, err
}

// withdraw removes the addresses of the names that were there before a command, and are no more.
func (n *Networks) withdraw(ctx context.Context, before map[ddns.Name]meta.Exposed) error {
	now, err := n.namedPorts()
	for _, e := range now {
		maps.DeleteFunc(before, func(name ddns.Name, _ meta.Exposed) bool { return name.Name == e.Name })
	}
	for name := range before {
		if err == nil {
			err = name.Set(ctx, nil)
		}
	}
	if err != nil {
		return fmt.Errorf("it is done, but its former name keeps its addresses: %w", err)
	}
	return nil
}
