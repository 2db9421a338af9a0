package consensus

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
)

// Found creates a log in a new folder whose groups begin with given states, with this disk as their only voter.
// The states are snapshots, so members that join later get them. It sends nothing.
//
// Durability: the log is on stable storage when it returns. After an error, remove the folder.
// Errors: those of OpenCluster.
func Found(ctx context.Context, dir string, cluster scstore.ClusterID, disk scstore.StoreID, replicas map[scstore.GroupID]ReplicaID, states map[scstore.GroupID]*meta.State) error {
	o := ClusterOptions{Cluster: cluster, Disk: disk, Transport: deafFactory{}, TrailingEntries: 1}
	for id, replica := range replicas {
		o.Groups = append(o.Groups, Group{ID: id, Replica: replica, Members: map[ReplicaID]scstore.StoreID{replica: disk}, Alone: true, first: states[id]})
	}
	c, err := OpenCluster(ctx, dir, o)
	if err != nil {
		return err
	}
	for _, g := range o.Groups {
		if err = c.keepFirst(ctx, g.ID); err != nil {
			return errors.Join(fmt.Errorf("found group %d: %w", g.ID, err), c.Close())
		}
	}
	return c.Close()
}

// keepFirst takes a snapshot of a new group. A snapshot needs an entry.
func (c *Cluster) keepFirst(ctx context.Context, id scstore.GroupID) error {
	g, err := c.group(id)
	if err == nil {
		err = g.barrier(ctx)
	}
	if err == nil {
		_, err = c.Propose(ctx, id, meta.Command{Op: meta.OpenSession{}, ID: meta.CommandID{Client: meta.ClientID(c.origin)}})
	}
	if err != nil {
		return err
	}
	return c.snapshot(ctx, g)
}
