package charts

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/api"
)

// MaxSeries is how many series a host keeps: its own and those of VMs. The VM that has not run there for the longest time
// makes room for a new one.
const MaxSeries = 512

// The file has fileMagic, each series with its fields in their order and big-endian, and the checksum of disk.Seal.
const fileMagic = "scstore charts 1\n"

const retention = 7 * 24 * time.Hour

var (
	seriesBytes  = binary.Size(series{})
	maxFileBytes = int64(MaxSeries*seriesBytes + len(disk.Seal([]byte(fileMagic))))
)

// store has all series of a host. Safe for concurrent use.
type store struct {
	mu  sync.Mutex
	all map[ID]*series
}

func newStore() *store { return &store{all: map[ID]*series{}} }

// add records the samples of one moment. If more VMs run than fit, the newcomers get no series (I1).
func (st *store) add(at time.Time, samples map[ID]sample) {
	st.mu.Lock()
	defer st.mu.Unlock()
	maps.DeleteFunc(st.all, func(_ ID, s *series) bool { return at.Sub(time.UnixMilli(s.LastMs)) > retention })
	idle := slices.DeleteFunc(slices.Collect(maps.Values(st.all)), func(s *series) bool { return samples[s.ID] != nil })
	slices.SortFunc(idle, func(a, b *series) int { return cmp.Compare(a.LastMs, b.LastMs) })
	for _, id := range sortedIDs(samples) { // the host comes first
		if st.all[id] == nil && len(st.all) == MaxSeries && len(idle) > 0 {
			delete(st.all, idle[0].ID)
			idle = idle[1:]
		}
		if st.all[id] == nil && len(st.all) < MaxSeries {
			st.all[id] = &series{ID: id}
		}
		if s := st.all[id]; s != nil {
			s.add(at, samples[id])
		}
	}
}

func sortedIDs[V any](m map[ID]V) []ID {
	return slices.SortedFunc(maps.Keys(m), func(a, b ID) int { return bytes.Compare(a[:], b[:]) })
}

func (st *store) points(id ID, r ring, now time.Time) []api.ChartPoint {
	st.mu.Lock()
	defer st.mu.Unlock()
	if s := st.all[id]; s != nil {
		return s.chart(r, now).Points
	}
	return nil
}

func (st *store) encode() []byte {
	st.mu.Lock()
	defer st.mu.Unlock()
	b := slices.Grow([]byte(fileMagic), len(st.all)*seriesBytes)
	for _, id := range sortedIDs(st.all) {
		b, _ = binary.Append(b, binary.BigEndian, st.all[id]) // the type has a fixed size
	}
	return disk.Seal(b)
}

// decode reads a file. Errors: ErrCorrupt, also for the file of another release.
func decode(file []byte) (*store, error) {
	b, err := disk.Unseal(file)
	if err != nil {
		return nil, err
	}
	b, known := bytes.CutPrefix(b, []byte(fileMagic))
	if !known || len(b)%seriesBytes != 0 || len(b) > MaxSeries*seriesBytes {
		return nil, fmt.Errorf("the file has an unknown format: %w", scstore.ErrCorrupt)
	}
	st := newStore()
	for part := range slices.Chunk(b, seriesBytes) {
		s := &series{}
		_, _ = binary.Decode(part, binary.BigEndian, s) // it has the size
		st.all[s.ID] = s
	}
	return st, nil
}
