package nbd_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/internal/testkit"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

const gib = 1 << 30

// metric returns the value of a counter or gauge, the one with this label if it has any.
func metric(t *testing.T, reg *prometheus.Registry, name string, label ...string) int {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && (len(label) == 0 || m.GetLabel()[0].GetValue() == label[0]) {
				return int(m.GetCounter().GetValue() + m.GetGauge().GetValue())
			}
		}
	}
	t.Fatalf("no metric %s %v", name, label)
	return 0
}

func TestClient_OneRequestCoversMoreThan4GiB(t *testing.T) {
	const size = 6 * gib
	reg := prometheus.NewRegistry()
	d := nbdtest.NewMemDevice(size, false, nbdtest.Hooks{})
	e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{Registerer: reg})
	c := e.dial(t, "disk", nbd.DialOptions{})
	if err := c.WriteAt(t.Context(), []byte("data"), 5*gib, 0); err != nil {
		t.Fatal(err)
	}
	want := []scstore.Range{
		{Offset: 0, Length: 5 * gib, State: scstore.RangeHole},
		{Offset: 5 * gib, Length: 4096, State: scstore.RangeData},
		{Offset: 5*gib + 4096, Length: gib - 4096, State: scstore.RangeHole},
	}
	if got, err := c.BlockStatus(t.Context(), 0, size, nil); !slices.Equal(got, want) || err != nil {
		t.Errorf("status %v, %v, want %v", got, err, want)
	}
	if err := c.Trim(t.Context(), 0, size, 0); err != nil {
		t.Error(err)
	}
	if err := c.Zero(t.Context(), 1, size-2, nbd.CmdFlagFUA); err != nil {
		t.Error(err)
	}
	for _, command := range []string{"block_status", "trim", "write_zeroes"} {
		if n := metric(t, reg, "scstore_nbd_requests_total", command); n != 1 {
			t.Errorf("%d requests of %s, want 1", n, command)
		}
	}
	want = []scstore.Range{{Length: size, State: scstore.RangeHole}}
	if got, err := d.Status(0, size, nil); !slices.Equal(got, want) || err != nil {
		t.Errorf("after a trim, status %v, %v, want %v", got, err, want)
	}
}

// dense is a device that describes only a little at a time, as one with much data does.
type dense struct{ *nbdtest.MemDevice }

func (d dense) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	return d.MemDevice.Status(off, min(length, mib), dst)
}

// A hand-off does not wait until a long request is done.
func TestServer_LongRequestsLetAPauseIn(t *testing.T) {
	const size = 10 * gib
	gate := &blockdev.Gate{}
	paused, steps := make(chan error, 1), make(chan int64, 8)
	d := nbdtest.NewMemDevice(size, false, nbdtest.Hooks{Discard: func(_, length int64) error {
		steps <- length
		if len(steps) == 1 {
			go func() { paused <- gate.Pause(t.Context()) }()
			testkit.Eventually(t, "the gate is shut", gate.Shut)
		}
		return nil
	}})
	e := serve(t, map[string]blockdev.Device{"disk": dense{d}}, nbd.Options{})
	e.exports.gate = gate
	c := e.dial(t, "disk", nbd.DialOptions{})
	trimmed := make(chan error, 1)
	go func() { trimmed <- c.Trim(t.Context(), 100, size-100, 0) }()
	if err := <-paused; err != nil {
		t.Fatal(err)
	}
	if n := len(steps); n != 1 {
		t.Errorf("%d steps before the pause, want 1", n)
	}
	gate.Resume()
	if err := <-trimmed; err != nil {
		t.Fatal(err)
	}
	close(steps)
	sum, count := int64(0), 0
	for n := range steps {
		if sum, count = sum+n, count+1; n > 4*gib || (100+sum)%4096 != 0 {
			t.Errorf("a step of %d bytes, which ends at %d", n, 100+sum)
		}
	}
	if sum != size-100 || count != 3 {
		t.Errorf("%d steps trimmed %d bytes, want 3 and %d", count, sum, size-100)
	}
}

// QEMU's server has extended headers since 8.2; to earlier ones the client falls back.
func TestClient_SpeaksToQEMU(t *testing.T) {
	const size = 5 * gib
	dir := t.TempDir()
	file, socket := filepath.Join(dir, "disk"), filepath.Join(dir, "s")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(file, size); err != nil {
		t.Fatal(err)
	}
	startOracle(t, socket, "qemu-nbd", "-t", "-e", "8", "-k", socket, "-x", "disk", "--discard=unmap", "-f", "raw", file)
	c, err := nbd.Dial(t.Context(), nbd.Address{Network: "unix", Addr: socket, Export: "disk"}.String(), nbd.DialOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}()
	data, got := random(mib, 1), make([]byte, mib)
	if err := c.WriteAt(t.Context(), data, 4*gib, nbd.CmdFlagFUA); err != nil {
		t.Fatal(err)
	}
	if err := c.ReadAt(t.Context(), got, 4*gib); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the data differ: %v, %v", !bytes.Equal(got, data), err)
	}
	status, err := c.BlockStatus(t.Context(), 0, size, nil)
	if err != nil || len(status) != 3 || status[1] != (scstore.Range{Offset: 4 * gib, Length: mib, State: scstore.RangeData}) {
		t.Errorf("status %v, %v", status, err)
	}
	if err := c.Zero(t.Context(), 0, size, 0); err != nil {
		t.Error(err)
	}
	if err := c.Flush(t.Context()); err != nil {
		t.Error(err)
	}
	wantIs(t, c.Trim(t.Context(), size, 4096, 0), scstore.ErrInvalid)
	if err := c.ReadAt(t.Context(), got, 4*gib); err != nil || len(bytes.Trim(got, "\x00")) != 0 {
		t.Errorf("not zeros after they were written: %v", err)
	}
}

// described counts the ranges that a device describes.
type described struct {
	*nbdtest.MemDevice
	ranges atomic.Int64
}

func (d *described) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	before := len(dst)
	dst, err := d.MemDevice.Status(off, length, dst)
	d.ranges.Add(int64(len(dst) - before))
	return dst, err
}

// QEMU asks for one extent at a time: a fragmented disk is not described as a whole for each.
func TestServer_OneExtentCostsLittle(t *testing.T) {
	d := &described{MemDevice: nbdtest.NewMemDevice(64*mib, false, nbdtest.Hooks{})}
	for off := int64(0); off < d.Size(); off += 8192 {
		if err := d.WriteAt([]byte("x"), off); err != nil {
			t.Fatal(err)
		}
	}
	e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{})
	c := e.dial(t, "disk", nbd.DialOptions{})
	r := nbd.Request{Cmd: nbd.CmdBlockStatus, Flags: nbd.CmdFlagReqOne, Length: c.Size()}
	if err := c.Do(t.Context(), &r); err != nil || len(r.Ranges) != 1 || r.Ranges[0].Length != 4096 {
		t.Errorf("got %v, %v", r.Ranges, err)
	}
	if n := d.ranges.Load(); n > 100 {
		t.Errorf("the device described %d ranges for one extent", n)
	}
}
