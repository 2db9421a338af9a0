package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet/authority"
)

// Remains is what a stopped host knows of its cluster.
type Remains struct {
	Incarnation uint64
	States      map[meta.GroupID]*meta.State // as far as this host knows their entries to be decided
	Admits      bool                         // it has the authority's key, so others can join through it

	dir  string
	file *clusterfile.File
}

// ReadRemains reads the log in a folder that the caller has locked. Errors: ErrInvalid for a host that has not
// finished joining; ErrCorrupt, ErrVersion.
func ReadRemains(ctx context.Context, dir string, store scstore.StoreID) (*Remains, error) {
	file, err := clusterfile.Open(dir, store, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	keys, err := authority.Load(filepath.Join(dir, keysName))
	if err != nil {
		return nil, err
	}
	p := file.Get()
	r := &Remains{Incarnation: p.Incarnation, States: map[meta.GroupID]*meta.State{}, Admits: keys.Authority().HoldsKey(), dir: dir, file: file}
	log := oldLog(dir, p.Incarnation) // after an interrupted recovery
	if _, err := os.Stat(log); errors.Is(err, fs.ErrNotExist) {
		log = filepath.Join(dir, raftName)
	}
	var unread error
	if err := consensus.Check(ctx, log, scstore.ClusterID(p.Cluster), store, p.Replicas(), func(g scstore.GroupID, s *meta.State) {
		copied, err := meta.ParseState(s.AppendTo(nil))
		r.States[g], unread = copied, errors.Join(unread, err)
	}); err != nil || unread != nil {
		return nil, errors.Join(err, unread)
	}
	if self, _ := r.States[meta.GroupNamespace].Host(store.Disk()); self.State != meta.HostActive {
		return nil, scstore.Hint(fmt.Errorf("host %s is not an active member of its cluster: %w", p.Host, scstore.ErrInvalid), "recover at another host")
	}
	return r, nil
}

// Recover makes the states those of a new incarnation, with this host as its only member, and changes them
// for that. The old log stays in the folder under another name.
//
// Durability: the host belongs to the new incarnation once cluster.json says so, which is written last. Until then it
// does not start, and Recover can be repeated.
func (r *Remains) Recover(ctx context.Context) error {
	p := r.file.Get()
	store, names := scstore.StoreID(p.Disk), r.States[meta.GroupNamespace]
	for _, s := range r.States {
		meta.Reincarnate(s, store.Disk())
	}
	replicas := map[meta.GroupID]consensus.ReplicaID{}
	var facts []clusterfile.Group
	for _, g := range groups.All() {
		result := names.Apply(meta.Command{Op: meta.AllocReplica{Group: g, Disk: store.Disk()}})
		if err := result.Err(); err != nil {
			return err
		}
		replicas[g] = consensus.ReplicaID(result.Number)
		facts = append(facts, clusterfile.Group{Group: g, Replica: result.Number, Alone: true})
	}
	v := &view.View{}
	v.Read(names)
	if err := setLogAside(r.dir, p.Incarnation); err != nil {
		return err
	}
	if err := consensus.Found(ctx, filepath.Join(r.dir, raftName), scstore.ClusterID(p.Cluster), store, replicas, r.States); err != nil {
		return err
	}
	return r.file.Change(func(p *clusterfile.Content) {
		p.Incarnation, p.Groups, p.Known = names.Cluster().Incarnation, facts, v.Known()
	})
}

// oldLog returns where the log of an incarnation is kept once the host has left that.
func oldLog(dir string, incarnation uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s.incarnation-%d", raftName, incarnation))
}

// setLogAside makes room for the log of the next incarnation, durably. It can be repeated.
func setLogAside(dir string, incarnation uint64) error {
	log, aside := filepath.Join(dir, raftName), oldLog(dir, incarnation)
	_, err := os.Stat(aside)
	switch {
	case err == nil:
		err = os.RemoveAll(log) // of an interrupted attempt
	case errors.Is(err, fs.ErrNotExist):
		err = os.Rename(log, aside)
	}
	if err != nil {
		return fmt.Errorf("set the old log aside: %w", err)
	}
	folder, err := disk.OpenDir(dir)
	if err != nil {
		return err
	}
	return folder.SyncDir()
}

// Incarnation returns the number of the cluster's incarnation, from 1.
func (c *Cluster) Incarnation() uint64 { return c.file.Get().Incarnation }

// Witness reports whether this host only votes, and has no volumes.
func (c *Cluster) Witness() bool { return c.file.Get().Witness }
