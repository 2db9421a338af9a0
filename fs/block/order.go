package block

import "context"

const (
	// A window of a volume is scattered if too many of its neighbouring blocks are stored apart. Beyond gcJumps a
	// sequential read needs a request for each 128 KiB or less, and beyond idleJumps for each 32 KiB or less.
	orderWindowBlocks = 256
	gcJumps           = 8
	idleJumps         = 32
)

// ordering finds the scattered windows of all heads, for one round of putting them in order.
type ordering struct {
	from     address // where it begins; afterwards, where the next round does
	blocks   uint64  // that it may still choose
	maxJumps int
	seen     int64 // stored blocks that it has passed, chosen or not

	window []entry // what the head has stored in the current window
	chosen survivors
}

// order rewrites the windows that an ordering chooses, with one checkpoint, and returns how many blocks it has copied.
// Errors: those of Checkpoint, ErrCorrupt if the map is unreadable, ctx's.
func (s *Store) order(ctx context.Context, o *ordering) (copied int, err error) {
	start := *o
	r := &relocation{ctx: ctx, choose: func(d *draft) (survivors, error) {
		*o = start // a draft may be repeated
		err := o.scan(s, d.layout, s.retained())
		return o.chosen, err
	}}
	err = s.checkpointWith(chores{move: r})
	return r.copied, err
}

// scan walks over a layout until it has chosen enough blocks, or has read a bounded part of the map.
func (o *ordering) scan(s *Store, l *layout, keeps func(no uint32) tableKeep) error {
	keep := &retention{table: keeps}
	from, budget := o.from, 16*s.planner.runEntries // of intervals, for a round that finds nothing
	o.from = endAddress
	err := s.newMapWalker(l).visit(addressRange{from, endAddress}, func(versions []entry) bool {
		e := versions[0]
		if len(o.window) == 0 || e.table != o.window[0].table || e.first/orderWindowBlocks != o.window[0].first/orderWindowBlocks {
			if o.endWindow(); o.blocks == 0 || budget == 0 {
				o.from = e.addresses().from
				return false
			}
		}
		budget = max(budget, 1) - 1
		if versions = keep.keep(versions); len(versions) > 0 && versions[0].loc.stored() {
			o.window = append(o.window, versions[0])
		}
		return true
	})
	o.endWindow()
	return err
}

// endWindow chooses the blocks of the current window, if they are scattered.
func (o *ordering) endWindow() {
	jumps := 0
	for i := 1; i < len(o.window); i++ {
		a, b := o.window[i-1], o.window[i]
		gap := b.loc.slot() - a.loc.slot() - int(a.count) // a group's header may be between them
		if a.end() == b.first && (a.loc.segment() != b.loc.segment() || gap < 0 || gap > 1) {
			jumps++
		}
	}
	for _, e := range o.window {
		o.seen += int64(e.count)
		if jumps > o.maxJumps && e.count < orderWindowBlocks {
			o.chosen.add(0, e)
			o.blocks -= min(e.count, o.blocks)
		}
	}
	o.window = o.window[:0]
}
