// Package limits limits the operations and bytes a second of volumes, VMs and folders.
//
// A limit is a setting in the replicated state (package settings), so every host knows it. Each host has a bucket for
// each limit, and a throttle for each volume that a guest has open there (package blockdev). The Enforcer follows the
// log, and keeps in each throttle the buckets of the volume, of its VM and of the folders above it. Hosts do not
// exchange what their guests have used: each one allows the whole limit of a folder.
//
// Invariants:
//
//	I1 Each rank of callers has its own field in a record, and the highest one holds. So no race between two commands
//	   lets a tenant replace the limit of an admin.
//	I2 A bucket lasts as long as its limit, also while no volume is open. So a new connection gets no new burst.
//	I3 A waiver is paid from a credit of its VM. So repeated commands do not lift a limit for long.
package limits

import (
	"encoding/json"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/policy"
)

// The bounds of a limit.
const (
	MaxIOPS           = 100_000_000
	MinBytesPerSecond = 64 << 10 // so that the largest request of a mount, which no signal ends, waits for seconds
	MaxBytesPerSecond = 1 << 40
	MaxBurst          = time.Hour

	defaultBurst = time.Second
)

// stored is the value of a field, as JSON. It is apart from api.Rates because its form must not change.
type stored struct {
	IOPS           int64 `json:"iops,omitempty"`
	BytesPerSecond int64 `json:"bytes_per_second,omitempty"`
	BurstMs        int64 `json:"burst_ms"`
}

// check returns why a limit cannot be enforced. Errors: ErrInvalid.
func (r stored) check() error {
	switch {
	case r.IOPS == 0 && r.BytesPerSecond == 0:
		const hint = "set at least one, as in scstore limit set NAME --iops 500 --bandwidth 100M, " +
			"or remove the limit with scstore limit unset"
		return scstore.Hint(fmt.Errorf("the limit has neither IOPS nor a bandwidth: %w", scstore.ErrInvalid), hint)
	case r.IOPS < 0 || r.IOPS > MaxIOPS:
		return fmt.Errorf("%d operations a second, want 1 to %d: %w", r.IOPS, MaxIOPS, scstore.ErrInvalid)
	case r.BytesPerSecond != 0 && (r.BytesPerSecond < MinBytesPerSecond || r.BytesPerSecond > MaxBytesPerSecond):
		return scstore.Hint(fmt.Errorf("%d bytes a second, want %d KiB to %d TiB: %w", r.BytesPerSecond, MinBytesPerSecond>>10, MaxBytesPerSecond>>40, scstore.ErrInvalid), "write the bandwidth with a unit, such as 100M")
	case r.BurstMs < blockdev.MinBurst.Milliseconds() || r.BurstMs > MaxBurst.Milliseconds():
		return fmt.Errorf("a burst of %d ms, want %v to %v: %w", r.BurstMs, blockdev.MinBurst, MaxBurst, scstore.ErrInvalid)
	}
	return nil
}

// tagOf returns the field of a rank (I1).
func tagOf(rank scstore.Rank) meta.SettingTag {
	return meta.TagLimit + meta.SettingTag(rank-scstore.RankOperator)
}

// limit is the limit that holds for a record of settings.
type limit struct {
	stored
	by     scstore.Rank
	record scstore.VolumeID
}

func newStore(log policy.Log) *policy.Store[limit] {
	var tags []meta.SettingTag
	for rank := scstore.RankOperator; rank <= scstore.RankClusterAdmin; rank++ {
		tags = append(tags, tagOf(rank))
	}
	return policy.NewStoreOfFields(log, tags, limitIn)
}

// limitIn returns the limit of the highest rank in a record. It passes over those that this release cannot enforce.
func limitIn(s *meta.State, record scstore.VolumeID) (limit, bool) {
	for rank := scstore.RankClusterAdmin; rank >= scstore.RankOperator; rank-- {
		var r stored
		if json.Unmarshal([]byte(s.Settings().Value(record, tagOf(rank))), &r) == nil && r.check() == nil {
			return limit{r, rank, record}, true
		}
	}
	return limit{}, false
}

// limitedMachines returns the VMs that have a limit, by their records. The tree has such a record in the place of a volume.
func limitedMachines(log cluster.State, tree policy.Tree[limit]) map[scstore.VolumeID]meta.VMName {
	machines := map[scstore.VolumeID]meta.VMName{}
	if tree.IsEmpty() { // so that a cluster without limits walks through no names
		return machines
	}
	control.View(log, meta.GroupNamespace, func(s *meta.State) {
		for record, name := range s.Settings().Machines() {
			if _, limited := tree.Get(policy.Holder{Volume: record}); limited {
				machines[record], _ = s.VMName(name)
			}
		}
	})
	return machines
}

// machine returns the record of a VM; the zero value if this host has none.
func machine(log cluster.State, name meta.VMName) (vm meta.PlacedVM) {
	control.View(log, name.Group, func(s *meta.State) { vm, _ = s.VM(name.ID) })
	return vm
}
