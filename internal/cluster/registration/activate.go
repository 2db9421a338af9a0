package registration

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
)

// Establish adds a new cluster to the replicated state: its id, its first site and host,
// and their replicas in the groups. Every step may be repeated.
func (r *Registrar) Establish(ctx context.Context) error {
	p := r.o.File.Get()
	ops := []meta.Op{
		meta.SetCluster{ID: meta.ClusterID(p.Cluster), Incarnation: p.Incarnation},
		meta.SetSite{Name: p.Site},
		meta.AddHost{
			Disk: r.o.Self, Name: p.Host, Site: p.Site, Witness: p.Witness, Fingerprint: r.o.Fingerprint(), Addresses: r.o.Addresses,
		},
		meta.Boot{Disk: r.o.Self, N: p.Boot.N, Nonce: p.Boot.Nonce},
	}
	for _, op := range ops {
		if _, err := r.propose(ctx, op); err != nil {
			return err
		}
	}
	for _, f := range p.Groups {
		result, err := r.propose(ctx, meta.AllocReplica{Group: f.Group, Disk: r.o.Self})
		if err != nil {
			return err
		}
		if result.Number != f.Replica {
			return fmt.Errorf("replica id %d in group %d, want %d: %w", result.Number, f.Group, f.Replica, scstore.ErrCorrupt)
		}
	}
	return r.activate(ctx)
}

// catchUp makes this host active once it has the states of all groups.
func (r *Registrar) catchUp(ctx context.Context) error {
	for _, g := range groups.All() {
		if err := r.o.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
			return err
		}
	}
	if err := r.activate(ctx); err != nil {
		return err
	}
	p := r.o.File.Get()
	r.o.Logger.Info("this host is an active member", "site", string(p.Site), "host", p.Host)
	return nil
}

// activate makes this host an active member, which may hold volumes. The first host of a cluster also becomes its voter.
func (r *Registrar) activate(ctx context.Context) error {
	site := r.o.File.Get().Site
	for _, g := range groups.Volumes() {
		if _, err := r.o.Log.ProposeRetrying(ctx, g, meta.AdmitDisk{Disk: r.o.Self, Site: site}); err != nil {
			return err
		}
	}
	if err := r.updateHost(ctx, true); err != nil {
		return err
	}
	if r.o.File.Get().Stage == clusterfile.StageNew {
		_, err := r.propose(ctx, meta.SetSite{Name: site, Voters: []meta.HostID{r.o.Self}})
		return err
	}
	return nil
}

// updateHost updates this host's addresses and listing in the replicated state.
func (r *Registrar) updateHost(ctx context.Context, active bool) error {
	_, err := r.propose(ctx, meta.UpdateHost{Disk: r.o.Self, Active: active, Fingerprint: r.o.Fingerprint(), Addresses: r.o.Addresses})
	return err
}
