package propagate

import "scstore"

// A source that does not have the replica's position any more lists far more blocks than have changed, often all. So
// if a manifest lists many whole spans, the replica first compares their digests with what it has.
const (
	// compareFrom is the number of whole spans in a manifest from which they are compared.
	compareFrom = 8
	// After so many differences in a row, only every such span is compared, until one is equal. So a volume that really
	// was overwritten costs little more than before.
	compareEvery = 8
)

// Unchanged returns the spans that the manifest lists as a whole, although digest finds their content here already.
// Precondition: as for Have.
func (j *Jump) Unchanged(digest func(number uint64, changed []scstore.Extent) (scstore.Digest, error)) (list []scstore.Extent, err error) {
	var whole []*span
	for i := range j.spans {
		if s := &j.spans[i]; s.changed.count() == SpanBlocks && s.missing.count() > 0 {
			whole = append(whole, s)
		}
	}
	for i, differing := 0, 0; i < len(whole) && len(whole) >= compareFrom; i, differing = i+1, differing+1 {
		if differing >= compareEvery && differing%compareEvery != 0 {
			continue
		}
		blocks := scstore.Extent{First: whole[i].start(), Count: SpanBlocks}
		d, err := digest(whole[i].number, []scstore.Extent{blocks})
		if err != nil {
			return nil, err
		}
		if d == whole[i].digest {
			list, differing = append(list, blocks), -1
		}
	}
	return list, nil
}

// WorthComparing reports whether the manifest lists so many whole spans that Unchanged would compare them.
// Precondition: the manifest has ended.
func (j *Jump) WorthComparing() bool {
	whole := 0
	for i := range j.spans {
		if j.spans[i].changed.count() == SpanBlocks {
			whole++
		}
	}
	return whole >= compareFrom
}
