package owner

import (
	"slices"
	"sync"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
)

// Table is the table to which an owner writes.
type Table interface {
	volume.Table
	volume.ConditionalTable
}

// Tap is the table of one tenure. While the machine follows its changes, it makes them one at a time and passes each one on. So the stream
// has them in the order of the store, also if two writes to one block overlap.
type Tap struct {
	Table
	runner *Runner
	fence  scstore.Fence

	// mu is held shared by changes that nobody follows, and otherwise alone. It is taken before Runner.mu.
	mu       sync.RWMutex
	followed bool
	last     scstore.Position // This is the latest mark, or zero if the table had writes above it when the tenure began.
	// writes is the table's count of writes at that mark, or after the last change that was passed on. A rollback goes around the tap, and
	// shows in that count.
	writes uint64
}

// NewTap returns the table for a tenure. clean is the position whose content the table has, or zero if it has later writes.
func (r *Runner) NewTap(table Table, fence scstore.Fence, clean scstore.Position) *Tap {
	return &Tap{Table: table, runner: r, fence: fence, last: clean, writes: table.Writes()}
}

// Follow carries that action out.
func (t *Tap) Follow(a protocol.FollowChanges) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Writes() != t.writes {
		t.last, t.writes = scstore.Position{}, t.Writes()
	}
	if t.followed = a.Fence == t.fence; t.followed {
		t.runner.Step(protocol.ChangesFollow{Fence: t.fence, After: t.last})
	}
}

// SealEnded follows each seal. durable says that its epoch is on stable storage, with the facts that name it.
func (t *Tap) SealEnded(durable bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !durable {
		t.last = scstore.Position{}
	}
	if t.followed {
		t.runner.Step(protocol.SealEnded{Fence: t.fence, Durable: durable})
	}
}

// WriteBlocks implements volume.Table.
func (t *Tap) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	return t.WriteBlocksIf(nil, first, p)
}

// ZeroBlocks implements volume.Table.
func (t *Tap) ZeroBlocks(e scstore.Extent, discard bool) error {
	return t.ZeroBlocksIf(nil, e, discard)
}

// WriteBlocksIf implements volume.ConditionalTable.
func (t *Tap) WriteBlocksIf(wanted func() error, first scstore.BlockIndex, p []byte) error {
	if !t.lock() {
		defer t.mu.RUnlock()
		return t.Table.WriteBlocksIf(wanted, first, p)
	}
	defer t.mu.Unlock()
	p = slices.Clone(p) // The caller reuses its buffer, and may even change it meanwhile.
	if err := t.Table.WriteBlocksIf(wanted, first, p); err != nil {
		return err
	}
	for data := range slices.Chunk(p, message.MaxChangeBytes) {
		extent := scstore.Extent{First: first, Count: uint64(len(data)) / scstore.BlockSize}
		t.pass(protocol.Change{Extent: extent, Data: data})
		first = extent.End()
	}
	return nil
}

// ZeroBlocksIf implements volume.ConditionalTable.
func (t *Tap) ZeroBlocksIf(wanted func() error, e scstore.Extent, discard bool) error {
	if !t.lock() {
		defer t.mu.RUnlock()
		return t.Table.ZeroBlocksIf(wanted, e, discard)
	}
	defer t.mu.Unlock()
	if err := t.Table.ZeroBlocksIf(wanted, e, discard); err != nil {
		return err
	}
	if t.Writes() != t.writes { // A discard of holes changes nothing.
		t.pass(protocol.Change{Extent: e, Discard: discard})
	}
	return nil
}

// Mark implements volume.Table.
func (t *Tap) Mark(tag scstore.Tag) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reportMissed()
	if err := t.Table.Mark(tag); err != nil {
		return err
	}
	if t.followed {
		t.pass(protocol.Change{Mark: tag.Position()})
	}
	t.last, t.writes = tag.Position(), t.Writes()
	return nil
}

// lock takes mu for a change, and reports whether the machine follows the changes.
func (t *Tap) lock() (followed bool) {
	for {
		if t.mu.RLock(); !t.followed {
			return false
		}
		t.mu.RUnlock()
		if t.mu.Lock(); t.followed {
			t.reportMissed()
			return true
		}
		t.mu.Unlock()
	}
}

// reportMissed tells the machine if the table has changed since the last change that it knows. mu is held.
func (t *Tap) reportMissed() {
	if writes := t.Writes(); t.followed && writes != t.writes {
		t.last, t.writes = scstore.Position{}, writes
		t.runner.Step(protocol.ChangesMissed{Fence: t.fence})
	}
}

func (t *Tap) pass(change protocol.Change) {
	t.last, t.writes = scstore.Position{}, t.Writes()
	t.runner.Step(protocol.Changed{Fence: t.fence, Change: change, SizeBytes: t.SizeBytes()})
}
