package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/logger"

	"scstore"
	"scstore/fs/block/disk"
)

// The library has one set of loggers for the process, which can be set only once. Its
// messages go to the logger of the Cluster that was opened last. This is the package's only
// global state.
var (
	raftLogOnce sync.Once
	raftLogSink atomic.Pointer[raftSink]
)

// raftSink receives the library's messages.
type raftSink struct {
	log   *slog.Logger
	fatal func(error) // nil: panic

	mu    sync.Mutex
	errs  map[string]*repeated // by part and format, which are constants of the library
	clock func() time.Time
}

// repeated counts a recurring message.
type repeated struct {
	told    time.Time
	leftOut int
}

// raftErrorEvery is how often one kind of the library's errors is logged.
const raftErrorEvery = time.Minute

func setRaftLogger(l *slog.Logger, fatal func(error)) {
	raftLogSink.Store(&raftSink{log: l, fatal: fatal, errs: map[string]*repeated{}, clock: time.Now})
	raftLogOnce.Do(func() {
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return raftLogger{part: pkg} })
	})
}

// again reports whether to log an error of this kind now, and how many were left out since
// the last one.
func (s *raftSink) again(kind string) (leftOut int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, now := s.errs[kind], s.clock()
	if known == nil {
		known = &repeated{}
		s.errs[kind] = known
	} else if now.Sub(known.told) < raftErrorEvery {
		known.leftOut++
		return 0, false
	}
	leftOut, known.told, known.leftOut = known.leftOut, now, 0
	return leftOut, true
}

// unreached lists the library's errors about hosts that it cannot reach. The transport
// reports these more briefly and less often.
var unreached = []string{
	"Nodehost %s failed to get a connection to %s, %v",
	"send batch failed, target %s (%v), %d",
	"send batch failed, taret node %s (%v), %d",
	"failed to get a job to %s, %v",
	"failed to connect to %s",
	"failed to send snapshot to %s",
	"streaming snapshot chunk to %s failed, %v",
	"snapshot chunk processing failed: %v",
}

// misleading lists messages of the library that are not true here: the transport has its own TLS, and logFS injects no errors.
var misleading = []string{"mutual TLS disabled", "filesystem error injection mode"}

// raftLogger passes the library's messages to slog. Its infos and warnings become debug
// messages, because they describe its internals, such as an election at each start.
type raftLogger struct{ part string }

func (raftLogger) SetLevel(logger.LogLevel) {}

func (l raftLogger) log(level slog.Level, format string, args []any, more ...any) {
	sink := raftLogSink.Load()
	if sink == nil || !sink.log.Enabled(context.Background(), level) {
		return
	}
	if slices.ContainsFunc(misleading, func(prefix string) bool { return strings.HasPrefix(format, prefix) }) {
		return
	}
	sink.log.Log(context.Background(), level, "raft", append([]any{"part", l.part, "text", fmt.Sprintf(format, args...)}, more...)...)
}

func (l raftLogger) Debugf(format string, args ...any) { l.log(slog.LevelDebug, format, args) }

func (l raftLogger) Infof(format string, args ...any) { l.log(slog.LevelDebug, format, args) }

func (l raftLogger) Warningf(format string, args ...any) { l.log(slog.LevelDebug, format, args) }

// Errorf logs an error, at most one of each kind a minute.
func (l raftLogger) Errorf(format string, args ...any) {
	sink := raftLogSink.Load()
	switch {
	case sink == nil:
	case slices.Contains(unreached, format):
		l.log(slog.LevelDebug, format, args)
	default:
		if leftOut, ok := sink.again(l.part + " " + format); ok {
			l.log(slog.LevelError, format, args, "left_out", leftOut)
		}
	}
}

// Panicf ends the process, as the library expects: it calls Panicf when continuing could
// damage the log, for example when this host's log lacks entries that the group expects it
// to have. If ClusterOptions.Fatal is set, it ends the process with one line. While a log
// is being opened, Panicf panics with an error for newHost; the library swallows panics
// with other values.
func (l raftLogger) Panicf(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if sink := raftLogSink.Load(); sink != nil && sink.fatal != nil {
		if err := fmt.Errorf("write the log of this host: raft %s: %s", l.part, text); disk.Fault(err) != nil {
			sink.fatal(disk.Explain(err))
		}
		err := fmt.Errorf("the log of this host contradicts that of its cluster, or is damaged (raft %s: %s): %w", l.part, text, scstore.ErrCorrupt)
		sink.fatal(scstore.Hint(err, "%s", replaceHint))
	}
	l.log(slog.LevelError, format, args)
	panic(fmt.Errorf("raft %s: %s", l.part, text))
}

// leaveHint says how to replace a host whose log is unusable. The old folder is kept,
// because it may have the only copy of some data.
const leaveHint = "keep the whole data directory, and at another host promote this host's volumes (scstore volume promote), " +
	"remove this host (scstore host remove), and join with an empty data directory"

// replaceHint says what to do with a host whose history differs from that of the others.
const replaceHint = "if the data directory was restored from an older copy, put the newer one back; otherwise " + leaveHint
