package audit

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// memoryLog is a log whose hosts apply everything at once.
type memoryLog struct {
	mu      sync.Mutex
	entries []consensus.Event
	more    chan struct{} // closed and replaced with each entry
	refuse  bool          // there is no majority
	forget  int           // answers that get lost
}

func newLog() *memoryLog { return &memoryLog{more: make(chan struct{})} }

func (l *memoryLog) ProposeAll(_ context.Context, _ scstore.GroupID, ops []meta.Op) ([]meta.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refuse {
		return nil, scstore.ErrNoMajority
	}
	for _, op := range ops {
		if err := (meta.Command{Op: op}).Validate(); err != nil {
			return nil, err
		}
		l.put(consensus.Event{Command: meta.Command{Op: op}})
	}
	if l.forget > 0 {
		l.forget--
		return nil, scstore.ErrIndeterminate
	}
	return make([]meta.Result, len(ops)), nil
}

func (l *memoryLog) put(e consensus.Event) {
	e.Applied = uint64(len(l.entries) + 1)
	l.entries = append(l.entries, e)
	close(l.more)
	l.more = make(chan struct{})
}

// start is one start of a host, which applies the log from a place on.
type start struct {
	log *memoryLog
	at  int
}

func (s *start) Next(ctx context.Context) (consensus.Event, error) {
	for {
		s.log.mu.Lock()
		if s.at < len(s.log.entries) {
			defer s.log.mu.Unlock()
			s.at++
			return s.log.entries[s.at-1], nil
		}
		more := s.log.more
		s.log.mu.Unlock()
		select {
		case <-more:
		case <-ctx.Done():
			return consensus.Event{}, context.Cause(ctx)
		}
	}
}

// open starts a host. kill ends it without a clean stop.
func (l *memoryLog) open(t testing.TB, dir, host string, limit int) (trail *Store, kill func()) {
	t.Helper()
	trail, err := Open(Options{Dir: dir, Host: host, Log: l, Notes: &start{log: l}, Max: limit, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { trail.Serve(ctx) })
	kill = sync.OnceFunc(func() {
		cancel()
		serving.Wait()
	})
	t.Cleanup(kill)
	return trail, kill
}

var errEnough = errors.New("enough")

// read returns the events after a number, until one has this text.
func read(t testing.TB, trail *Store, after uint64, last string) (list []api.Event) {
	t.Helper()
	err := trail.Events(t.Context(), api.EventFilter{After: after, Follow: true}, func(e api.Event) error {
		list = append(list, e)
		if e.Text == last {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) {
		t.Fatal(err)
	}
	return list
}

func texts(list []api.Event) (out []string) {
	for _, e := range list {
		out = append(out, e.Text)
	}
	return out
}

func tell(ctx context.Context, trail *Store, text string) {
	trail.Tell(ctx, api.Event{Kind: "volume", Subject: "prod/" + text, Text: text})
}

func TestStore_AllHostsHaveTheSameEvents(t *testing.T) {
	const each = 500
	log := newLog()
	var hosts []*Store
	for _, name := range []string{"a", "b", "c"} {
		trail, _ := log.open(t, t.TempDir(), name, 0)
		hosts = append(hosts, trail)
	}
	var telling sync.WaitGroup
	for i, h := range hosts {
		telling.Go(func() {
			for n := range each {
				tell(caller.With(t.Context(), fmt.Sprint("user", i)), h, fmt.Sprint(i, " ", n))
			}
		})
	}
	telling.Wait()
	var want []api.Event
	for i, h := range hosts {
		var got []api.Event
		err := h.Events(t.Context(), api.EventFilter{Follow: true}, func(e api.Event) error {
			if got = append(got, e); len(got) == each*len(hosts) {
				return errEnough
			}
			return nil
		})
		if !errors.Is(err, errEnough) {
			t.Fatal(err)
		}
		if want == nil {
			want = got
		}
		if !slices.EqualFunc(got, want, func(a, b api.Event) bool {
			return a.Number == b.Number && a.Text == b.Text && a.By == b.By && a.Host == b.Host && a.At.Equal(b.At)
		}) {
			t.Errorf("host %d has other events than the first one", i)
		}
	}
	for i, e := range want {
		if i > 0 && e.Number <= want[i-1].Number || e.By != "user"+e.Text[:1] {
			t.Fatalf("event %d: %+v", i, e)
		}
	}
}

// A killed host repeats no event and loses none, whether the log had it or not.
func TestStore_AfterAKill(t *testing.T) { synctest.Test(t, testKill) }

func testKill(t *testing.T) {
	log, dir := newLog(), t.TempDir()
	trail, kill := log.open(t, dir, "a", 0)
	tell(t.Context(), trail, "one")
	before := read(t, trail, 0, "one")
	log.mu.Lock()
	log.refuse = true
	log.mu.Unlock()
	tell(t.Context(), trail, "two")
	kill()

	log.refuse, log.forget = false, 2 // the next ones are applied more than once
	trail, kill = log.open(t, dir, "a", 0)
	tell(t.Context(), trail, "three")
	if got := texts(read(t, trail, 0, "three")); !slices.Equal(got, []string{"one", "two", "three"}) {
		t.Errorf("after a kill: %q", got)
	}
	if got := texts(read(t, trail, before[0].Number, "three")); !slices.Equal(got, []string{"two", "three"}) {
		t.Errorf("after the first event: %q", got)
	}
	kill()
	if got := texts(read(t, trail, 0, "three")); len(got) != 3 {
		t.Errorf("later: %q", got)
	}
}

// Whatever a power loss leaves of the last event, the start applies it again.
func TestStore_CompletesATornEvent(t *testing.T) {
	log, dir := newLog(), t.TempDir()
	trail, kill := log.open(t, dir, "a", 0)
	tell(t.Context(), trail, "one")
	read(t, trail, 0, "one")
	tell(t.Context(), trail, "two")
	read(t, trail, 0, "two")
	kill()
	path := trail.path(trail.segments[0])
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for size := strings.Index(string(whole), "\n") + 1; size < len(whole); size += 7 {
		if err := os.WriteFile(path, whole[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		trail, kill := log.open(t, dir, "a", 0)
		if got := texts(read(t, trail, 0, "two")); !slices.Equal(got, []string{"one", "two"}) {
			t.Errorf("cut at %d: %q", size, got)
		}
		kill()
	}
}

// fill records events without the way through the log.
func fill(t testing.TB, trail *Store, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		r := record{Number: uint64(n), Host: "b", Kind: "volume", Text: fmt.Sprint(n), Seq: uint64(n)}
		if err := trail.append([]record{r}); err != nil {
			t.Fatal(err)
		}
	}
}

// A reader that is slower than the events are deleted learns that some are missing, and gets all others. It
// delays nobody, and needs no memory.
func TestStore_TellsASlowReaderOfTheGap(t *testing.T) {
	const limit = 2 * SegmentEvents
	trail, kill := newLog().open(t, t.TempDir(), "a", limit)
	kill()
	fill(t, trail, 1, 11)
	next := 11
	var got []api.Event
	err := trail.Events(t.Context(), api.EventFilter{}, func(e api.Event) error {
		if got = append(got, e); len(got) == 10 { // the reader has the rest of its buffer, and sleeps
			fill(t, trail, next, 5*limit)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	gaps := 0
	for i, e := range got {
		switch {
		case e.Kind == api.EventGap:
			gaps++
		case i > 0 && e.Number != got[i-1].Number+1:
			t.Fatalf("event %d follows %d", e.Number, got[i-1].Number)
		}
	}
	if gaps != 1 || got[len(got)-1].Number != 5*limit-1 || len(got) < limit {
		t.Errorf("%d events with %d gaps, the last one is %d", len(got), gaps, got[len(got)-1].Number)
	}
	resumed := read(t, trail, 10, fmt.Sprint(5*limit-1))
	if resumed[0].Kind != api.EventGap || resumed[1].Number != resumed[0].Number+1 {
		t.Errorf("resumed with %+v, then %+v", resumed[0], resumed[1])
	}
	if all := read(t, trail, 0, fmt.Sprint(5*limit-1)); all[0].Kind == api.EventGap || len(all) < limit || len(all) > limit+SegmentEvents {
		t.Errorf("%d events are kept, the first is %+v", len(all), all[0])
	}
	files, err := filepath.Glob(filepath.Join(trail.o.Dir, "*"+segmentSuffix))
	if err != nil || len(files) > 3 {
		t.Errorf("%d files, %v", len(files), err)
	}
}

// Ten minutes of 10,000 events each leave nothing in memory.
func TestStore_NeedsNoMemoryForManyEvents(t *testing.T) {
	trail, _ := newLog().open(t, t.TempDir(), "a", 0)
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	fill(t, trail, 1, 1000)
	before := heap()
	fill(t, trail, 1000, 100_000)
	if after := heap(); after > before+1<<20 {
		t.Errorf("%d bytes more after 100,000 events", after-before)
	}
}

func TestStore_TellsWhatIsMissing(t *testing.T) { synctest.Test(t, testMissing) }

func testMissing(t *testing.T) {
	log, dir := newLog(), t.TempDir()
	trail, kill := log.open(t, dir, "a", 0)
	tell(t.Context(), trail, "one")
	read(t, trail, 0, "one")
	log.mu.Lock()
	log.put(consensus.Event{Gap: true}) // the state came from another host
	log.refuse = true
	log.mu.Unlock()
	for n := range MaxPending + 10 {
		tell(t.Context(), trail, fmt.Sprint(n))
	}
	log.mu.Lock()
	log.refuse = false
	log.mu.Unlock()
	read(t, trail, 0, fmt.Sprint(MaxPending-1))
	tell(t.Context(), trail, "last")
	got := read(t, trail, 0, "last")
	told := strings.Contains(got[len(got)-2].Text, "has lost 10 events")
	if len(got) != MaxPending+4 || got[1].Kind != api.EventGap || got[len(got)-2].Kind != api.EventGap || !told {
		t.Errorf("%d events: %+v ... %+v", len(got), got[:2], got[len(got)-2:])
	}
	kill()

	path := trail.path(trail.segments[0])
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(text[len(text)/2:][:3000]) // a few events
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	damaged := read(t, trail, 0, "last")
	if len(damaged) >= len(got) || len(damaged) < len(got)-30 || !slices.ContainsFunc(damaged, func(e api.Event) bool { return strings.Contains(e.Text, "damaged") }) {
		t.Errorf("%d of %d events of a damaged file", len(damaged), len(got))
	}
}

// A disk that was full for a while costs the events of that time, and readers are told.
func TestStore_AfterAFullDisk(t *testing.T) {
	trail, kill := newLog().open(t, t.TempDir(), "a", 0)
	kill()
	fill(t, trail, 100, 102)
	good := trail.file
	bad, err := os.Open(trail.path(trail.segments[0])) // it cannot be written
	if err != nil {
		t.Fatal(err)
	}
	defer bad.Close()
	trail.file = bad
	if trail.append([]record{{Number: 102, Text: "lost"}}) == nil {
		t.Error("no error")
	}
	trail.file = good
	fill(t, trail, 110, 112)
	got := read(t, trail, 101, "111")
	if len(got) != 3 || got[0].Kind != api.EventGap || got[1].Number != 110 {
		t.Errorf("got %+v", got)
	}
}

// An event fits into a note, whatever its text.
func TestTell_ShortensWhatIsTooLong(t *testing.T) {
	trail, _ := newLog().open(t, t.TempDir(), "a", 0)
	for _, text := range []string{strings.Repeat("\x01ü", 100_000), "last"} {
		trail.Tell(t.Context(), api.Event{Subject: text, Text: text, Fields: map[string]string{"what": text}})
	}
	if got := read(t, trail, 0, "last"); len(got) != 2 || got[0].Text == "" {
		t.Errorf("%d events", len(got))
	}
}

func FuzzParseLine(f *testing.F) {
	f.Add(record{Number: 1, Text: "volume x was created", Seq: 7}.appendTo(nil)[sumBytes:])
	f.Add([]byte(`00000000 {"at":"2026-01-31T12:00:00Z"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, line := range [][]byte{text, fmt.Appendf(nil, "%08x %s", crc32.Checksum(text, castagnoli), text)} {
			r, err := parseLine(line)
			if err != nil {
				if !errors.Is(err, scstore.ErrCorrupt) {
					t.Errorf("got %v, want ErrCorrupt", err)
				}
				continue
			}
			again := r.appendTo(nil)
			if back, err := parseLine(again); err != nil || string(back.appendTo(nil)) != string(again) {
				t.Errorf("%q is written as %q, which is read as %+v, %v", line, again, back, err)
			}
		}
	})
}
