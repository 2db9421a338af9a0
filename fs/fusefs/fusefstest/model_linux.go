package fusefstest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// maxModelBytes is the maximum length of the file in Contents.
const maxModelBytes = 1 << 18

// modelled is a file with its expected content.
type modelled struct {
	r     *rand.Rand
	paths []string // of the file, in several mounts
	opens int
	fd    int
	want  []byte
}

// modelCalls are the steps of Contents. Each returns a description for the report.
var modelCalls = []func(*modelled) (string, error){
	(*modelled).read, (*modelled).read, (*modelled).write, (*modelled).write, (*modelled).truncate, (*modelled).mapRead, (*modelled).mapWrite,
	(*modelled).punch, (*modelled).allocate, (*modelled).copyRange, (*modelled).seek, (*modelled).sync, (*modelled).reopen,
}

// Contents reads and writes one file in random ways and compares it with a model.
func Contents(t *testing.T, dir string, seed uint64, calls int) {
	ContentsInTurns(t, []string{dir}, seed, calls)
}

// turnOpens is how often a file is opened at one host before the next one has its turn.
const turnOpens = 20

// ContentsInTurns is Contents for a folder that several hosts mount, which use the file in turns.
func ContentsInTurns(t *testing.T, dirs []string, seed uint64, calls int) {
	m := &modelled{r: rand.New(rand.NewPCG(seed, 1)), fd: -1}
	for _, dir := range dirs {
		m.paths = append(m.paths, filepath.Join(dir, fmt.Sprint("contents", seed)))
	}
	if _, err := m.reopen(); err != nil {
		t.Fatal(err)
	}
	defer func() { unix.Close(m.fd) }()
	var last [20]string
	for i := range calls {
		did, err := modelCalls[m.r.IntN(len(modelCalls))](m)
		last[i%len(last)] = fmt.Sprintf("%d: %s", i, did)
		if err != nil {
			for j := range last {
				t.Log(last[(i+1+j)%len(last)])
			}
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// span returns a random part of the first limit bytes. One in three consists of whole
// blocks.
func (m *modelled) span(limit int) (off, n int) {
	if limit == 0 {
		return 0, 0
	}
	off = m.r.IntN(limit)
	n = m.r.IntN(min(limit-off, 1<<m.r.IntN(18))) + 1
	if m.r.IntN(3) == 0 {
		off &^= blockSize - 1
		n = min((n+blockSize-1)&^(blockSize-1), limit-off)
	}
	return off, n
}

// grow extends the model to at least n bytes.
func (m *modelled) grow(n int) {
	if n > len(m.want) {
		m.want = append(m.want, make([]byte, n-len(m.want))...)
	}
}

func (m *modelled) check(off int, got []byte) error {
	want := m.want[off:min(off+len(got), len(m.want))]
	if bytes.Equal(got, want) {
		return nil
	}
	for i := range want {
		if got[i] != want[i] {
			return fmt.Errorf("byte %d is %d, want %d", off+i, got[i], want[i])
		}
	}
	return fmt.Errorf("%d bytes from %d, want %d", len(got), off, len(want))
}

func (m *modelled) read() (string, error) {
	off, n := m.span(maxModelBytes)
	p := make([]byte, n)
	got, err := unix.Pread(m.fd, p, int64(off))
	did := fmt.Sprintf("read %d+%d", off, n)
	if err != nil {
		return did, err
	}
	if want := max(0, min(n, len(m.want)-off)); got != want {
		return did, fmt.Errorf("%d bytes, want %d of %d", got, want, len(m.want))
	}
	return did, m.check(min(off, len(m.want)), p[:got])
}

// fill returns random bytes, a third of them in blocks of zeros.
func (m *modelled) fill(n int) []byte {
	p := make([]byte, n)
	if m.r.IntN(3) > 0 {
		for i := range p {
			p[i] = byte(m.r.Uint32())
		}
	}
	return p
}

func (m *modelled) write() (string, error) {
	off, n := m.span(maxModelBytes)
	p := m.fill(n)
	got, err := unix.Pwrite(m.fd, p, int64(off))
	if err == nil && got != n {
		err = fmt.Errorf("%d bytes written", got)
	}
	m.grow(off + n)
	copy(m.want[off:], p)
	return fmt.Sprintf("write %d+%d", off, n), err
}

func (m *modelled) truncate() (string, error) {
	n := m.r.IntN(maxModelBytes)
	m.grow(n)
	m.want = m.want[:n:n]
	return fmt.Sprintf("truncate %d", n), unix.Ftruncate(m.fd, int64(n))
}

// mapped maps the whole file into memory and passes it to use.
func (m *modelled) mapped(use func(p []byte) error) error {
	if len(m.want) == 0 {
		return nil
	}
	var st unix.Stat_t // as programs do before they map a file; a page fault would not ask for the length that another host has set
	if err := unix.Fstat(m.fd, &st); err != nil || st.Size != int64(len(m.want)) {
		return errors.Join(fmt.Errorf("it has %d bytes, want %d", st.Size, len(m.want)), err)
	}
	p, err := unix.Mmap(m.fd, 0, len(m.want), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("mmap: %w", err)
	}
	return errors.Join(use(p), unix.Munmap(p))
}

func (m *modelled) mapRead() (string, error) {
	off, n := m.span(len(m.want))
	return fmt.Sprintf("mapped read %d+%d", off, n), m.mapped(func(p []byte) error { return m.check(off, p[off:off+n]) })
}

func (m *modelled) mapWrite() (string, error) {
	off, n := m.span(len(m.want))
	return fmt.Sprintf("mapped write %d+%d", off, n), m.mapped(func(p []byte) error {
		copy(m.want[off:], m.fill(n))
		copy(p[off:off+n], m.want[off:])
		return unix.Msync(p, unix.MS_SYNC)
	})
}

func (m *modelled) punch() (string, error) {
	off, n := m.span(maxModelBytes)
	if off < len(m.want) {
		clear(m.want[off:min(off+n, len(m.want))])
	}
	return fmt.Sprintf("punch %d+%d", off, n), unix.Fallocate(m.fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(off), int64(n))
}

func (m *modelled) allocate() (string, error) {
	off, n := m.span(maxModelBytes)
	m.grow(off + n)
	return fmt.Sprintf("allocate %d+%d", off, n), unix.Fallocate(m.fd, 0, int64(off), int64(n))
}

// copyRange copies the first part of the file to a later part.
func (m *modelled) copyRange() (string, error) {
	off, n := m.span(len(m.want) / 2)
	to := m.r.IntN(maxModelBytes/2) + off + n
	from, target := int64(off), int64(to)
	did := fmt.Sprintf("copy %d+%d to %d", off, n, to)
	for left := n; left > 0; {
		got, err := unix.CopyFileRange(m.fd, &from, m.fd, &target, left, 0)
		if err != nil || got == 0 {
			return did, fmt.Errorf("%d bytes left: %w", left, err)
		}
		left -= got
	}
	if n > 0 {
		m.grow(to + n)
		copy(m.want[to:to+n], m.want[off:])
	}
	return did, nil
}

// seek finds a hole and checks that it reads as zeros.
func (m *modelled) seek() (string, error) {
	off := m.r.IntN(maxModelBytes)
	did := fmt.Sprintf("seek from %d", off)
	hole, err := unix.Seek(m.fd, int64(off), unix.SEEK_HOLE)
	if off >= len(m.want) {
		if !errors.Is(err, unix.ENXIO) {
			return did, fmt.Errorf("behind the end: %w", err)
		}
		return did, nil
	}
	if err != nil {
		return did, err
	}
	data, err := unix.Seek(m.fd, hole, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		data, err = int64(len(m.want)), nil
	}
	if err != nil {
		return did, err
	}
	return did, m.check(int(hole), make([]byte, data-hole))
}

func (m *modelled) sync() (string, error) { return "fsync", unix.Fsync(m.fd) }

func (m *modelled) reopen() (string, error) {
	if m.fd >= 0 {
		if err := unix.Close(m.fd); err != nil {
			return "close", err
		}
	}
	if m.opens++; m.opens%turnOpens == 0 {
		m.paths = append(m.paths[1:], m.paths[0])
	}
	var err error
	m.fd, err = unix.Open(m.paths[0], unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	return "open " + m.paths[0], err
}
