package transfer

import (
	"scstore"
	"scstore/fs/volume"
	"scstore/propagate"
)

// offerGrowth is the factor between the lengths of successive parts of a window in ListOffer.
const offerGrowth = 4

// ListOffer adds the changed extents of a window to the manifest o, and marks those that are zeros.
// It stops when the manifest is full. It reads the window in parts. The first part fits into the
// manifest even if all of its blocks have changed. Each further part is longer, so that the cost
// depends on the changes and not on the size of the window.
func ListOffer(o *propagate.Offer, v *volume.Volume, window scstore.Extent, changed func(scstore.Extent) ([]scstore.Extent, error)) error {
	spans := uint64(0)
	for size := max(uint64(o.Request.Spans), 1) * volume.SpanBlocks; window.Count > 0; size *= offerGrowth {
		part := scstore.Extent{First: window.First, Count: min(window.Count, size)}
		list, err := changed(part)
		if err != nil {
			return err
		}
		data, zeros, err := v.SplitZeros(list)
		if err != nil {
			return err
		}
		for _, e := range data {
			spans += uint64(e.End()-1)/volume.SpanBlocks - uint64(e.First)/volume.SpanBlocks + 1
		}
		o.Changed, o.Zeros = joinExtents(o.Changed, list), joinExtents(o.Zeros, zeros)
		window = scstore.Extent{First: part.End(), Count: uint64(window.End() - part.End())}
		if spans > uint64(o.Request.Spans) && window.Count > 0 {
			o.Window = scstore.Extent{First: o.Request.Window.First, Count: uint64(part.End() - o.Request.Window.First)}
			return nil
		}
	}
	return nil
}

// joinExtents appends list to dst, and merges the two extents where they touch.
func joinExtents(dst, list []scstore.Extent) []scstore.Extent {
	if n := len(dst); n > 0 && len(list) > 0 && dst[n-1].End() == list[0].First {
		dst[n-1].Count += list[0].Count
		list = list[1:]
	}
	return append(dst, list...)
}
