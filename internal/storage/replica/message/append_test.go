package message

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"reflect"
	"testing"
	"testing/iotest"

	"scstore"
	"scstore/internal/storage/replica/protocol"
	runs "scstore/propagate/codec"
)

// randomAppend returns a message with changes of all kinds, which is often beyond the limits.
func randomAppend(random *rand.Rand) Append {
	m := Append{Volume: scstore.VolumeID{1},
		Fence: 6, Session: protocol.Session{Boot: 2, Number: 3}, Base: at(5, 79), From: 1000, Sync: true, SizeBytes: 1 << 30}
	onlyZeros := random.IntN(4) == 0
	for n := range 1 + random.IntN(map[bool]int{true: 3 * MaxAppendChanges, false: 40}[onlyZeros]) {
		extent := scstore.Extent{First: scstore.BlockIndex(random.IntN(1000)), Count: 1 + random.Uint64N(runs.MaxRunBlocks)}
		change := protocol.Change{Extent: extent}
		switch kind := random.IntN(5); {
		case kind == 0:
			change = protocol.Change{Mark: at(6, scstore.Epoch(80+n))}
		case kind == 1 || onlyZeros:
			change.Discard = random.IntN(2) == 0
		default:
			change.Data = make([]byte, extent.Count*scstore.BlockSize)
			_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(change.Data[:len(change.Data)/(kind-1)]) // The rest compresses.
		}
		m.Changes = append(m.Changes, change)
	}
	return m
}

func TestAppend_ArrivesWholeHoweverItIsCutAndCompressed(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := range 50 {
		sent, encoder := randomAppend(random), []*runs.Encoder{nil, new(runs.Encoder)}[n%2]
		var lane []byte
		for rest, more := sent, true; more; {
			var first Append
			first, rest, more = rest.Cut()
			lane = first.AppendTo(lane, encoder)
		}
		if got := joinAppends(t, iotest.HalfReader(bytes.NewReader(lane))); !reflect.DeepEqual(got, sent) {
			t.Fatalf("message %d of %d changes arrives as another one of %d", n, len(sent.Changes), len(got.Changes))
		}
	}
}

// joinAppends reads the parts of one message, and checks that each continues the former.
func joinAppends(t *testing.T, lane io.Reader) (whole Append) {
	var next protocol.Offset
	for frames := NewFrames(lane); ; {
		frame, err := frames.Next()
		if errors.Is(err, io.EOF) {
			return whole
		}
		m, parseErr := ParseAppend(bytes.Clone(frame))
		if err = errors.Join(err, parseErr); err != nil {
			t.Fatal(err)
		}
		switch {
		case next == 0:
			whole, next = m, m.From
		case m.From != next || whole.Sync || m.Base != scstore.Position{}:
			t.Fatalf("a later part begins at %d and %s, want %d; an earlier one syncs: %v", m.From, m.Base, next, whole.Sync)
		default:
			whole.Changes, whole.Sync = append(whole.Changes, m.Changes...), m.Sync
		}
		for _, change := range m.Changes {
			next += change.Bytes()
		}
	}
}

func TestAppend_RefusesWhatACopyMustNotStore(t *testing.T) {
	full := protocol.Change{Extent: scstore.Extent{Count: runs.MaxRunBlocks}, Data: make([]byte, MaxChangeBytes)}
	for name, changes := range map[string][]protocol.Change{
		"blocks beyond the volume":         {{Extent: scstore.Extent{First: 255, Count: 2}}},
		"the mark of another fence":        {{Mark: at(5, 80)}},
		"more data than a message may use": {full, full, full, full, full},
	} {
		session := protocol.Session{Number: 1}
		m := Append{scstore.VolumeID{1}, protocol.Append{Fence: 6, Session: session, SizeBytes: 1 << 20, Changes: changes}}
		if _, err := ParseAppend(m.AppendTo(nil, new(runs.Encoder))[lengthBytes:]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
	if _, err := NewFrames(bytes.NewReader([]byte{0x7f, 0, 0, 0})).Next(); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("a huge length: got %v, want ErrCorrupt", err)
	}
}

func TestAppended_HasNoErrorThatReadsAsSuccess(t *testing.T) {
	got, err := ParseAppended(Appended{Err: io.ErrShortWrite}.AppendTo(nil)[lengthBytes:])
	if err != nil || got.Err == nil {
		t.Errorf("an unknown error arrives as %+v, %v", got, err)
	}
}

func FuzzLane(f *testing.F) {
	f.Add(someAppend.AppendTo(nil, new(runs.Encoder)))
	f.Add(Appended{Taken: 9, Has: at(6, 80), Sync: true}.AppendTo(nil))
	f.Fuzz(func(t *testing.T, lane []byte) {
		frames := NewFrames(bytes.NewReader(lane))
		for frame, err := frames.Next(); err == nil; frame, err = frames.Next() {
			if m, err := ParseAppended(frame); err == nil && !bytes.Equal(m.AppendTo(nil)[lengthBytes:], frame) {
				t.Errorf("%x is read as %+v", frame, m)
			}
			if m, err := ParseAppend(frame); err == nil {
				again, err := ParseAppend(m.AppendTo(nil, nil)[lengthBytes:])
				if err != nil || !reflect.DeepEqual(again, m) {
					t.Errorf("%x is read as %+v, and that as %+v, %v", frame, m, again, err)
				}
			}
		}
	})
}

var someAppend = Append{Volume: scstore.VolumeID{1},
	Fence: 6, Session: protocol.Session{Boot: 2, Number: 3}, Base: at(5, 79), From: 1000, Sync: true, SizeBytes: 1 << 30,
	Changes: []protocol.Change{
		{Extent: scstore.Extent{First: 3, Count: 70_000}, Discard: true},
		{Mark: at(6, 80)},
		{Extent: scstore.Extent{First: 9, Count: 1}, Data: bytes.Repeat([]byte{7}, scstore.BlockSize)},
	}}
