package block

import (
	"sync/atomic"
	"time"
)

const (
	// commitBytes is the most that a volume has written before a flush that counts as a commit.
	commitBytes = 256 << 10
	// streamBytes without a flush make a volume a stream.
	streamBytes = 1 << 20
	// For each commit that streams have delayed, they leave the log to quickPerDelayed others.
	quickPerDelayed = 3
	// turnCommits is how many commits a turn has, so that streams are not stopped after each write.
	turnCommits = 4 * quickPerDelayed
	// A turn ends early if no commit follows within commitGap, and after maxTurn in any case.
	commitGap = 2 * time.Millisecond
	maxTurn   = 50 * time.Millisecond
	turnPoll  = 250 * time.Microsecond
)

// turns shares the log between streams and volumes that commit: that write little and then
// flush, as databases do. A flush makes the whole log durable, so beside a stream each commit
// would wait for megabytes of the stream. Therefore streams pause from time to time, until three
// of four commits have had the device to themselves. Commits are short, so this costs them little.
type turns struct {
	owed       atomic.Int32 // commits for which streams have to pause
	inProgress atomic.Int32
	lastEnded  atomic.Int64 // since clockStart
	pausing    atomic.Bool
}

var clockStart = time.Now()

// beginCommit records a commit, which finds so many bytes of others waiting for the device.
func (t *turns) beginCommit(othersBytes int64) {
	t.inProgress.Add(1)
	switch owed := t.owed.Load(); {
	case othersBytes > commitBytes:
		t.owed.Store(min(owed+quickPerDelayed, 2*turnCommits))
	case owed > 0:
		t.owed.Store(owed - 1) // an update that is lost makes a turn a little longer or shorter
	}
}

func (t *turns) endCommit() {
	t.lastEnded.Store(int64(time.Since(clockStart)))
	t.inProgress.Add(-1)
}

// await is called before each write of a stream, without locks.
func (t *turns) await() {
	if t.owed.Load() < turnCommits && !t.pausing.Load() {
		return
	}
	t.pausing.Store(true)
	for began := time.Now(); t.owed.Load() > 0 && t.committing() && time.Since(began) < maxTurn; {
		time.Sleep(turnPoll)
	}
	t.owed.Store(0)
	t.pausing.Store(false)
}

func (t *turns) committing() bool {
	return t.inProgress.Load() > 0 || time.Since(clockStart)-time.Duration(t.lastEnded.Load()) < commitGap
}
