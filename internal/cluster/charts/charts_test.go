package charts

import (
	"bytes"
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"scstore/fs/block/disk"
	"scstore/internal/api"
)

var start = time.Date(2030, 1, 1, 0, 0, 10, 0, time.UTC)

func TestSeries_EqualsTheSamplesOfEachStep(t *testing.T) {
	random, st, now := rand.New(rand.NewPCG(1, 2)), newStore(), start
	taken := map[time.Time]float64{}
	for now.Sub(start) < 9*24*time.Hour {
		if now = now.Add(Interval); random.IntN(100) == 0 { // the host was off
			now = now.Add(Interval * time.Duration(random.IntN(400)))
		}
		taken[now] = float64(random.IntN(1000))
		st.add(now, map[ID]sample{{}: {cpus: taken[now], lag: taken[now]}})
	}
	st, err := decode(st.encode())
	if err != nil {
		t.Fatal(err)
	}
	for span, length := range map[api.Span]time.Duration{api.SpanHour: time.Hour, api.SpanDay: 24 * time.Hour, api.SpanWeek: retention} {
		r, want := rings[span], map[time.Time][]float64{}
		for at, value := range taken {
			if step := at.Truncate(r.step); now.Sub(step) < length {
				want[step] = append(want[step], value)
			}
		}
		points := st.points(ID{}, r, now)
		if len(points) != len(want) {
			t.Fatalf("%s: %d points, want %d", span, len(points), len(want))
		}
		for _, p := range points {
			mean := 0.0
			for _, value := range want[p.At] {
				mean += value / float64(len(want[p.At]))
			}
			if math.Abs(float64(*p.CPUs)-mean) > 0.01 || float64(*p.LagMs) != slices.Max(want[p.At]) || p.MemoryBytes != nil {
				t.Fatalf("%s at %v: mean %v and peak %v of %v", span, p.At, *p.CPUs, *p.LagMs, want[p.At])
			}
		}
	}
}

func TestStore_StaysWithinItsLimit(t *testing.T) {
	st, crowd := newStore(), map[ID]sample{}
	for i := range 10 * MaxSeries {
		crowd[ID{byte(i >> 8), byte(i)}] = sample{cpus: 1}
	}
	st.add(start, crowd)
	newcomer, later := ID{255}, start.Add(Interval)
	st.add(later, map[ID]sample{{}: {cpus: 1}, newcomer: {cpus: 1}})
	hour := rings[api.SpanHour]
	if n := int64(len(st.encode())); n != maxFileBytes || n > 22<<20 || len(st.points(ID{}, hour, later)) != 2 || len(st.points(newcomer, hour, later)) != 1 {
		t.Errorf("the file has %d bytes, or the host or the new VM has lost a point", n)
	}
	if st.add(later.Add(retention+Interval), nil); len(st.all) != 0 {
		t.Errorf("%d series are left after a week", len(st.all))
	}
}

func TestSamples_LeaveAGapWhereACounterStartsAgain(t *testing.T) {
	steady, restarted, started := ID{1}, ID{2}, ID{3}
	got := samplesBetween(
		map[ID]Reading{{}: {ReadBytes: 9}, steady: {CPU: time.Second, WrittenBytes: 100, Requests: 1}, restarted: {CPU: time.Hour}},
		map[ID]Reading{
			{}: {}, steady: {CPU: 6 * time.Second, WrittenBytes: 300, Requests: 5, Waited: time.Second},
			restarted: {CPU: time.Second, ReadBytes: 7}, started: {CPU: time.Second, MemoryBytes: new(int64(8))},
		}, 10*time.Second)
	want := map[ID]sample{
		{}: {written: 0, sent: 0, received: 0, latency: 250}, steady: {cpus: 0.5, read: 0, written: 20, sent: 0, received: 0, latency: 250},
		restarted: {}, started: {memory: 8},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRecorder_KeepsTheChartsAcrossARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, logger := filepath.Join(t.TempDir(), "charts"), slog.New(slog.DiscardHandler)
		want := func(after string, length time.Duration) {
			if n := len(Open(file, logger).store.points(ID{}, rings[api.SpanHour], time.Now())); n != int(length/Interval) {
				t.Errorf("after %s: %d points, want %d", after, n, length/Interval)
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		go Open(file, logger).Serve(ctx, func(context.Context) map[ID]Reading { return map[ID]Reading{{}: {}} })
		time.Sleep(20 * time.Minute)
		want("a crash", SaveInterval)
		stop()
		synctest.Wait()
		want("a stop", 20*time.Minute)
		if err := os.Truncate(file, 1000); err != nil {
			t.Fatal(err)
		}
		want("damage", 0)
	})
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(fileMagic), uint16(seriesBytes))
	f.Fuzz(func(t *testing.T, head []byte, zeros uint16) {
		st, err := decode(disk.Seal(slices.Concat(head, make([]byte, zeros))))
		if err != nil {
			return
		}
		st.add(start, map[ID]sample{{}: {cpus: 1}})
		if again, err := decode(st.encode()); err != nil || !bytes.Equal(again.encode(), st.encode()) {
			t.Errorf("the file changes when it is read again: %v", err)
		}
	})
}
