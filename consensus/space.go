package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/block/disk"
)

// DefaultReserveBytes is the free space reserved for the log. Guests must stop writing
// earlier: see ClusterOptions.ReserveBytes.
const DefaultReserveBytes = 96 << 20

const (
	ballastName   = "ballast"
	removeShare   = 2         // below reserve/removeShare proposals need the space of the ballast
	criticalShare = 3         // below reserve/criticalShare the log gets the ballast's space
	startSlack    = 8 << 20   // what a start writes before the log checks the free space
	restingBytes  = 256 << 10 // the free space may shrink by so much in a spaceInterval, and still counts as constant
	spaceInterval = time.Second
)

// space keeps the log from running into a full disk: the library ends the process when a
// write fails, and cannot even start again without free space.
//
// The last bytes of a disk are released in stages. Guests' writes and copies stop first,
// before ReserveBytes is reached. Below ReserveBytes this host proposes nothing that needs
// space, so there is room left to remove things. Below half of it, other programs have filled
// the disk. Then the ballast file is deleted, so that this host can still remove things and
// hand its volumes over. If they take that space too, it proposes nothing, and only proposals
// of other hosts make its log grow. Without a free byte, writes of the log wait (logFS). Once there is enough space again, the
// ballast is made anew, and everything continues.
type space struct {
	free    func() (int64, error) // nil: there is no limit
	reserve int64
	last    atomic.Int64 // free bytes at the last measurement, without lent ones
	folder  disk.FS      // nil: no ballast
	ballast int64
	lent    atomic.Bool  // the ballast was deleted for the log
	waiting atomic.Int32 // writes of the log that wait for space
	inodes  inodes
}

func (s *space) critical() int64 { return s.reserve / criticalShare }

// openSpace refuses to open a log without enough free space. Errors: ErrNoSpace.
func openSpace(dir string, o ClusterOptions) (*space, error) {
	s := &space{free: o.FreeBytes, reserve: o.ReserveBytes, ballast: o.BallastBytes}
	if o.FS == nil {
		folder, err := disk.OpenDir(dir)
		if err != nil {
			return nil, err
		}
		s.folder, s.inodes.folder = folder, folder
		s.inodes.tend()
		if s.free == nil {
			s.free = func() (int64, error) {
				usage, err := folder.Usage()
				return int64(usage.FreeBytes), err
			}
		}
	}
	if s.free == nil {
		return s, nil
	}
	free, err := s.measure()
	if err == nil && free < s.critical() && s.dropBallast() {
		free, err = s.measure()
	}
	if err != nil {
		return nil, err
	}
	if free < s.critical() {
		return nil, s.full(s.critical())
	}
	if free >= s.reserve+s.ballast {
		return s, s.makeBallast()
	}
	return s, nil
}

// MakeRoom deletes the ballast of the log in dir if fewer than want bytes are free there. A
// start calls it when it needs the space before the log is opened.
func MakeRoom(dir string, want int64) error {
	if _, err := os.Stat(filepath.Join(dir, ballastName)); errors.Is(err, fs.ErrNotExist) {
		return nil // there is no log, or the ballast was used before
	}
	folder, err := disk.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("make room for a start: %w", err)
	}
	(&inodes{folder: folder, kept: true}).tend()
	usage, err := folder.Usage()
	if err == nil && int64(usage.FreeBytes) < want {
		err = folder.Remove(ballastName)
	}
	if err != nil {
		return fmt.Errorf("make room for a start: %w", err)
	}
	return nil
}

// measure returns the free space, without that of a deleted ballast.
func (s *space) measure() (int64, error) {
	free, err := s.free()
	if err != nil {
		return 0, fmt.Errorf("measure free space: %w", err)
	}
	if s.lent.Load() {
		free = max(0, free-s.ballast)
	}
	s.last.Store(free)
	return free, nil
}

// check returns an error unless there is enough free space for a proposal. makes: the
// proposal needs space beyond its own entry. Errors: ErrNoSpace.
func (s *space) check(makes bool) error {
	want := s.reserve / removeShare
	if makes {
		want = s.reserve
		if err := s.inodes.check(); err != nil {
			return err
		}
	}
	if s.free == nil || s.last.Load() >= want {
		return nil
	}
	if free, err := s.measure(); err != nil || free >= want { // space may have been freed since
		return err
	}
	if !makes && s.borrow(want) {
		return nil
	}
	return s.full(want)
}

// borrow reports whether so many bytes are free together with those of the ballast. It deletes that only once the log
// needs the space, because the program that fills the disk may still be writing.
func (s *space) borrow(want int64) bool {
	free, err := s.free()
	if err == nil && free >= startSlack && s.hasBallast() {
		return free+s.ballast >= want
	}
	s.lend()
	free, err = s.free()
	return err == nil && free >= want
}

func (s *space) hasBallast() bool {
	if s.folder == nil {
		return false
	}
	f, err := s.folder.Open(ballastName)
	return err == nil && f.Close() == nil
}

func (s *space) full(want int64) error {
	err := fmt.Errorf("%d bytes free, want %d: %w", s.last.Load(), want, scstore.ErrNoSpace)
	return scstore.Hint(err,
		"free space on the disk: remove volumes, images or snapshots, trim in the guests, or purge the trash")
}

func (s *space) makeBallast() error {
	if s.folder == nil || s.ballast == 0 {
		return nil
	}
	f, err := s.folder.Open(ballastName)
	if isMissing(err) {
		f, err = s.folder.Create(ballastName)
	}
	if err != nil {
		return err
	}
	err = f.Allocate(s.ballast)
	if errors.Is(err, scstore.ErrNoSpace) {
		err = s.folder.Remove(ballastName)
	}
	return errors.Join(err, f.Close())
}

// dropBallast deletes the ballast and reports whether there was any.
func (s *space) dropBallast() bool {
	return s.folder != nil && s.folder.Remove(ballastName) == nil
}

// lend deletes the ballast, so that the log can use its space.
func (s *space) lend() {
	if s.dropBallast() {
		s.lent.Store(true)
	}
}

// watchSpace measures the free space regularly until the Cluster closes.
func (c *Cluster) watchSpace() {
	if c.space.free == nil {
		return
	}
	ticker := time.NewTicker(spaceInterval)
	defer ticker.Stop()
	full, before := false, int64(0)
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ticker.C:
		}
		c.space.inodes.tend()
		free, err := c.space.measure()
		shrinks := before-free > restingBytes // a runaway program would get the ballast's space too, instead of its error
		before = free
		switch {
		case err != nil:
			c.logger.Warn("cannot measure the free space", "err", err)
		case free < c.space.critical() && !full && !shrinks:
			full = true
			c.space.lend()
			c.logger.Error("the disk is full: nothing can be created until there is space", "err", c.space.full(c.space.critical()))
		case free >= c.space.reserve && (full || c.space.lent.Load()):
			full = false
			if err := c.space.restore(); err != nil {
				c.logger.Warn("cannot reserve space for the log", "err", err)
			}
			c.logger.Info("there is space on the disk again")
		}
	}
}

// restore makes the ballast anew.
func (s *space) restore() error {
	if s.lent.Swap(false) {
		return s.makeBallast()
	}
	return nil
}

// CheckSpace returns an error if this host's disk is too full for decisions that need space. Errors: ErrNoSpace.
func (c *Cluster) CheckSpace() error { return c.space.check(true) }

// CheckSpaceNow is CheckSpace with a new measurement.
func (c *Cluster) CheckSpaceNow() error {
	c.space.inodes.tend()
	if c.space.free != nil {
		if _, err := c.space.measure(); err != nil {
			return err
		}
	}
	return c.CheckSpace()
}

// CheckSpaceToLeave returns an error if this host's disk is too full even for decisions that free space. Errors: ErrNoSpace.
func (c *Cluster) CheckSpaceToLeave() error {
	c.space.last.Store(0) // so that it measures
	return c.space.check(false)
}
