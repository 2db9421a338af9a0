package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/testkit"
)

// TestMount_NewFiles: two programs write each new file at the same time, while the host is killed again
// and again.
//
//test:slow
func TestMount_NewFiles(t *testing.T) { newFiles(t, 600, 3) }

// newFile is a file of two parts, each written by its own program.
type newFile struct {
	path   string
	number int
	made   bool // before the host was killed
	synced [2]bool
	whole  bool // no part had an error
}

func (f *newFile) partBytes() int {
	if f.number%50 == 0 {
		return 5 << 19 // both are more than the host accepts before there is a volume
	}
	return 8192
}

func (f *newFile) part(who int) []byte {
	return bytes.Repeat([]byte{byte(1 + (2*f.number+who)%250)}, f.partBytes())
}

// partWriters are the ways to write a part and make it durable. The mapped one gives the file its length.
var partWriters = []func(file *os.File, p []byte, off int64) error{
	func(file *os.File, p []byte, off int64) error {
		_, err := file.WriteAt(p, off)
		return err
	},
	func(file *os.File, p []byte, off int64) error {
		err := syscall.Fallocate(int(file.Fd()), fusefstest.ZeroRange, off, int64(len(p)))
		for i := 0; i < len(p) && err == nil; i += 3000 {
			_, err = file.WriteAt(p[i:min(i+3000, len(p))], off+int64(i))
		}
		return err
	},
	func(file *os.File, p []byte, off int64) error {
		if err := file.Truncate(2 * int64(len(p))); err != nil {
			return err
		}
		return fusefstest.WriteMapped(file, p, off)
	},
}

func (f *newFile) write(who int) error {
	file, err := os.OpenFile(f.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	write := partWriters[(f.number/(1+2*who))%len(partWriters)] // all pairs
	err = write(file, f.part(who), int64(who*f.partBytes()))
	if err == nil && f.number%4 > 0 {
		err = file.Sync()
		f.synced[who] = err == nil
	}
	return errors.Join(err, file.Close())
}

// make makes the file, of its full length or empty, and writes both parts at once.
func (f *newFile) make() error {
	file, err := os.Create(f.path)
	if err != nil {
		return err
	}
	f.made = true
	if f.number%2 == 0 {
		err = file.Truncate(int64(2 * f.partBytes()))
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	var both sync.WaitGroup
	var errs [2]error
	for who := range errs {
		both.Go(func() { errs[who] = f.write(who) })
	}
	both.Wait()
	f.whole = errors.Join(errs[:]...) == nil
	return errors.Join(errs[:]...)
}

// check compares the file with what was written. What the killed host did not acknowledge may be missing.
func (f *newFile) check() error {
	got, err := os.ReadFile(f.path)
	if err != nil {
		if f.made {
			return err
		}
		return nil
	}
	for who := range 2 {
		want := f.part(who)
		p := got[min(who*len(want), len(got)):min((who+1)*len(want), len(got))]
		if !bytes.Equal(p, want) && (f.synced[who] || f.whole) {
			return fmt.Errorf("%s: part %d has %d bytes and %d zeros, synced %v, both written %v", f.path, who, len(p), bytes.Count(p, []byte{0}), f.synced, f.whole)
		}
		if rest := bytes.ReplaceAll(bytes.ReplaceAll(p, want[:1], nil), []byte{0}, nil); len(rest) > 0 {
			return fmt.Errorf("%s: part %d has %d bytes that nobody wrote", f.path, who, len(rest))
		}
	}
	return nil
}

// newFiles makes files in eight threads, and kills the host so many times, after equal numbers of files.
func newFiles(t *testing.T, count, kills int) {
	const threads = 8
	s, dir, at := mounted(t)
	files := make([]newFile, count)
	var next, done, killed atomic.Int64
	var down sync.Mutex // while the host is being killed and started
	var workers sync.WaitGroup
	for range threads {
		workers.Go(func() {
			for n := next.Add(1) - 1; n < int64(count); n = next.Add(1) - 1 {
				f, before := &files[n], killed.Load()
				f.number, f.path = int(n), filepath.Join(at, fmt.Sprint("new", n))
				err := f.make()
				if err == nil {
					err = f.check()
				}
				if err != nil && killed.Load() == before {
					t.Error(err)
				}
				done.Add(1)
				down.Lock()
				down.Unlock() //nolint:staticcheck // only to wait
			}
		})
	}
	for kill := range int64(kills) {
		testkit.Wait{Limit: 10 * time.Minute}.Until(t, "files are made", func() bool { return done.Load() >= (kill+1)*int64(count)/int64(kills+1) })
		down.Lock()
		killed.Add(1)
		killWithKeeper(t, s, at) // else the next start, as a child of this process, would wait for its mapped pages
		s = serve(t, dir)
		down.Unlock()
	}
	workers.Wait()
	check(t, s.Kill())
	s = serve(t, dir)
	whole := 0
	for i := range files {
		if err := files[i].check(); err != nil {
			t.Error(err)
		}
		if files[i].whole {
			whole++
		}
	}
	t.Logf("%d files, %d of them whole, after %d kills", count, whole, kills)
	if interrupted := count - whole; interrupted > kills*threads {
		t.Errorf("%d files had an error, more than %d threads can have at %d kills", interrupted, threads, kills)
	}
	run(t, s, "doctor")
}
