package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// A damaged block still has its checksum. So this host need not know which position of another host has the same
// version: it asks for the block at the likely ones, until the store takes one (block.Store.Mend).

const (
	// MaxRepairPositions limits the positions at which one host is asked for a block.
	MaxRepairPositions = 32
	// repairEvery is the time between two looks at the damage that work without a reader has found.
	repairEvery = 2 * time.Second
	// repairAgain is the time until a block that no host had is asked for again in the background.
	repairAgain = time.Minute
	// repairSealPatience limits the wait for an epoch that a repair needs. Without a quorum the copies get it, but it is not committed.
	repairSealPatience = 5 * time.Second
)

// Repair replaces a damaged block by a good one of another host. read is the position at which it was read, or zero.
// Errors: ErrCorrupt if no host has it, with the block and the hosts; those of the disk.
func (s *Set) Repair(ctx context.Context, d block.Damage, read scstore.Position, class quicnet.Class) error {
	r, err := s.known(d.Volume)
	if err != nil {
		r, err = s.known(table.BackfillID(d.Volume))
	}
	if err != nil {
		return &block.DamagedError{Damage: d}
	}
	err = s.repairFromCopies(ctx, r, d, read, class)
	if err != nil && read == (scstore.Position{}) && r.sealTails(ctx) {
		return s.repairFromCopies(ctx, r, d, read, class)
	}
	return err
}

// sealTails turns the tails of the in-sync set into a position, because a host gives out blocks only by position. It reports whether this
// host streams its writes to such copies.
func (r *Replica) sealTails(ctx context.Context) bool {
	v, err := r.view()
	if err != nil || !r.writes() || !v.Streams || !slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Synced }) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, repairSealPatience)
	defer cancel()
	_ = r.owner.Commit(ctx) // The next attempt shows whether a copy has got the position.
	return true
}

// repairFromCopies asks the other hosts for a block at the positions that they are known to have.
func (s *Set) repairFromCopies(ctx context.Context, r *Replica, d block.Damage, read scstore.Position, class quicnet.Class) error {
	v, _ := r.view() // without it no host is asked
	confirmed, _ := r.owner.Copies()
	asks := core.RepairSources(&v, read, confirmed, s.rtt)
	var tried []string
	for _, ask := range asks {
		ok, err := s.repairFrom(ctx, r.id, d, ask, class)
		if ok {
			s.log.Warn("a damaged block was repaired", "volume", d.Volume, "block", d.Block, "from", s.o.HostName(ask.Disk))
			return nil
		}
		why := "has another version of it"
		if errors.Is(err, scstore.ErrCorrupt) {
			why = "has it damaged too"
		} else if err != nil {
			why = fmt.Sprintf("does not give it (%v)", err)
		}
		tried = append(tried, fmt.Sprintf("host %s %s", s.o.HostName(ask.Disk), why))
	}
	if len(tried) == 0 {
		tried = []string{"no other host has a copy"}
	}
	return fmt.Errorf("block %d is damaged at host %s, and %s: %w", d.Block, s.o.HostName(s.o.Disk), strings.Join(tried, ", and "), &block.DamagedError{Damage: d})
}

// repairFrom asks one host for the block.
func (s *Set) repairFrom(ctx context.Context, id scstore.VolumeID, d block.Damage, ask core.RepairSource, class quicnet.Class) (ok bool, failed error) {
	for _, at := range ask.Positions[:min(len(ask.Positions), MaxRepairPositions)] {
		p, err := transfer.Block(ctx, transfer.Host{Hosts: &s.hosts, Disk: ask.Disk}, class, id, at, scstore.BlockIndex(d.Block))
		if err == nil {
			ok, err = s.o.Blocks.Mend(d, p)
		}
		if err != nil && !errors.Is(err, scstore.ErrNotFound) {
			failed = err
		}
		if ok || errors.Is(err, scstore.ErrUnreachable) || ctx.Err() != nil {
			break
		}
	}
	return ok, failed
}

// repaired repairs the block that an error names, and returns nil then: the operation can be repeated. Otherwise it
// returns why that would fail again. at is the position of the replica that was read, or zero.
func (r *Replica) repaired(ctx context.Context, at scstore.Position, failure error, class quicnet.Class) error {
	damaged, ok := errors.AsType[*block.DamagedError](failure)
	if !ok {
		return failure
	}
	for n, in := 1, r; in.id != damaged.Volume && in.id != table.BackfillID(damaged.Volume); n++ { // it is a block of a base
		var err error
		if in, at, err = r.level(n, at); err != nil {
			return failure
		}
	}
	err := r.set.Repair(ctx, damaged.Damage, at, class)
	if err != nil {
		r.set.log.Error("a damaged block can't be repaired", "volume", damaged.Volume, "err", err)
	}
	return err
}

// repairFound repairs the blocks that others have found: other hosts that fetch them, the cleaner, doctor.
func (s *Set) repairFound(ctx context.Context) {
	again := map[[2]uint64]time.Duration{}
	for ; ctx.Err() == nil; pause(ctx, repairEvery) {
		next := map[[2]uint64]time.Duration{}
		for _, d := range slices.DeleteFunc(s.o.Blocks.Damage(), func(d block.Damage) bool { return d.Kind != block.DamageData }) {
			place := [2]uint64{d.Segment, uint64(d.Slot)}
			if at := again[place]; s.now() < at {
				next[place] = at
			} else if s.Repair(ctx, d, scstore.Position{}, quicnet.ClassRepair) != nil {
				next[place] = s.now() + repairAgain
			}
		}
		again = next
	}
}
