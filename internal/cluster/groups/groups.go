// Package groups names the Raft groups of a cluster. It has no state.
//
// Every cluster has the same groups. Their ids are stored in cluster.json and sent to joining hosts in the order of All, so neither
// the ids nor the order can change.
package groups

import (
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// VolumeCount is the number of volume groups. They are numbered from meta.FirstVolumes.
const VolumeCount = 4

// All returns the namespace and the volume groups, in ascending order.
func All() []meta.GroupID {
	return append([]meta.GroupID{meta.GroupNamespace}, Volumes()...)
}

// Volumes returns the volume groups, in ascending order.
func Volumes() []meta.GroupID {
	var list []meta.GroupID
	for n := range meta.GroupID(VolumeCount) {
		list = append(list, meta.FirstVolumes+n)
	}
	return list
}

// Hosts returns the hosts of some replicas of a group, in ascending order.
func Hosts(replicas ...map[consensus.ReplicaID]scstore.StoreID) []meta.HostID {
	var list []meta.HostID
	for _, stores := range replicas {
		for _, store := range stores {
			list = append(list, store.Disk())
		}
	}
	slices.Sort(list)
	return list
}
