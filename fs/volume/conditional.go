package volume

import "scstore"

// ConditionalTable is a Table that can check a condition after its own waits. block.Table is one, and says more.
type ConditionalTable interface {
	WriteBlocksIf(wanted func() error, first scstore.BlockIndex, p []byte) error
	ZeroBlocksIf(wanted func() error, e scstore.Extent, discard bool) error
}

// Conditional is a volume whose changes take effect only while they are wanted.
type Conditional struct {
	*Volume
	wanted func() error
}

// If returns the volume for changes that a client may give up while they wait. Each calls wanted just before it takes
// effect, and stops at its error. wanted must not block; nil allows every change.
func (v *Volume) If(wanted func() error) Conditional { return Conditional{v, wanted} }

// Zero is Volume.Zero under the condition.
func (v Conditional) Zero(off, length int64, _ bool) error { return v.zero(off, length, false) }

// Discard is Volume.Discard under the condition.
func (v Conditional) Discard(off, length int64) error { return v.zero(off, length, true) }

func (v Conditional) storeBlocks(first scstore.BlockIndex, p []byte) error {
	if v.wanted != nil {
		if t, ok := v.table.(ConditionalTable); ok {
			return t.WriteBlocksIf(v.wanted, first, p)
		} else if err := v.wanted(); err != nil {
			return err
		}
	}
	return v.table.WriteBlocks(first, p)
}

func (v Conditional) storeZeros(e scstore.Extent, discard bool) error {
	if v.wanted != nil {
		if t, ok := v.table.(ConditionalTable); ok {
			return t.ZeroBlocksIf(v.wanted, e, discard)
		} else if err := v.wanted(); err != nil {
			return err
		}
	}
	return v.table.ZeroBlocks(e, discard)
}
