package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"scstore"
)

// Defaults of a kill test.
const (
	DefaultKillRounds   = 10
	DefaultKillSetBytes = 256 << 20
	// killAfterMin and killAfterMax limit the random time from the first flush of a load to the
	// kill.
	killAfterMin = 100 * time.Millisecond
	killAfterMax = 1500 * time.Millisecond
	// killLoadLimit ends the load of a server that answers no flush.
	killLoadLimit = 2 * time.Minute
)

// KillOptions configures Kill. Zero values mean the defaults.
type KillOptions struct {
	Dir      string // an existing folder; files that the test creates there are removed
	Binary   string // the scstore program
	Peer     string // a peer to kill instead of scstore, to show that the test can pass
	Rounds   int
	SetBytes int64 // of the verified load
	Seed     uint64
	Progress func(KillRound) // called after each round; may be nil
}

// KillRound is one kill -9 and the verification after it.
type KillRound struct {
	Round  int          `json:"round"`
	Load   LoadResult   `json:"load"`
	Verify VerifyReport `json:"verify"`
	// RestartSeconds is the time from the start of the new process to the first
	// connection.
	RestartSeconds float64 `json:"restart_seconds"`
}

// KillReport is the result of Kill.
type KillReport struct {
	Target Target      `json:"target"`
	Rounds []KillRound `json:"rounds"`
}

// Kill runs a verified load, kills the server with SIGKILL at a random moment, restarts it
// and checks that no acknowledged write is lost. The next round continues with the data
// that it finds.
//
// Errors: ErrCorrupt if data were lost; ErrInvalid for the options; errors of starting a
// server.
func Kill(ctx context.Context, o KillOptions) (report KillReport, err error) {
	if o.Rounds == 0 {
		o.Rounds = DefaultKillRounds
	}
	if o.SetBytes == 0 {
		o.SetBytes = DefaultKillSetBytes
	}
	if (o.Binary == "") == (o.Peer == "") {
		return report, fmt.Errorf("choose what to kill: a program or a peer: %w", scstore.ErrInvalid)
	}
	dir, err := os.MkdirTemp(o.Dir, "scstore-kill-")
	if err != nil {
		return report, fmt.Errorf("make a directory for the test: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	runDir, err := os.MkdirTemp("", "scb")
	if err != nil {
		return report, fmt.Errorf("make a directory for the sockets: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(runDir)) }()
	j, err := NewJournal(o.Seed, o.SetBytes/scstore.BlockSize)
	if err != nil {
		return report, err
	}
	start := func() (*target, error) {
		if o.Peer != "" {
			return startPeer(ctx, o.Peer, dir, runDir, o.SetBytes)
		}
		return startStore(ctx, o.Binary, dir, runDir, o.SetBytes)
	}
	t, err := start()
	if err != nil {
		return report, err
	}
	report.Target = t.Target
	defer func() { err = errors.Join(err, t.proc.kill()) }()
	rng := rand.New(rand.NewPCG(o.Seed, 9))
	for n := range o.Rounds {
		round := KillRound{Round: n + 1}
		if round.Load, err = loadAndKill(ctx, t, j, rng); err != nil {
			return report, err
		}
		began := time.Now()
		next, err := start()
		if err != nil {
			return report, err
		}
		t = next
		round.RestartSeconds = time.Since(began).Seconds()
		if round.Verify, err = Verify(ctx, VerifyOptions{URL: t.url, Journal: j}); err != nil {
			return report, err
		}
		report.Rounds = append(report.Rounds, round)
		if o.Progress != nil {
			o.Progress(round)
		}
		if err := round.Verify.AfterKill(); err != nil {
			return report, fmt.Errorf("round %d: %w", round.Round, err)
		}
	}
	return report, nil
}

// loadAndKill runs a load until the server is killed. The time to the kill starts with the first answered flush, so
// that each round has flushed data to verify, however slow the disk is.
func loadAndKill(ctx context.Context, t *target, j *Journal, rng *rand.Rand) (LoadResult, error) {
	after := killAfterMin + time.Duration(rng.Int64N(int64(killAfterMax-killAfterMin)))
	seed := rng.Uint64()
	killed := make(chan error, 1)
	var timer *time.Timer
	result, err := Load(ctx, LoadOptions{
		URL: t.url, Connections: 1, QueueDepth: 32, ReadPercent: 20, ZeroPercent: 10, FlushEvery: 200,
		Duration: killLoadLimit, Seed: seed, Journal: j,
		flushed: sync.OnceFunc(func() { timer = time.AfterFunc(after, func() { killed <- t.proc.kill() }) }),
	})
	var killErr error
	wasKilled := timer != nil && !timer.Stop()
	if wasKilled {
		killErr = <-killed
	}
	switch {
	case ctx.Err() != nil:
		return result, errors.Join(ctx.Err(), killErr)
	case err == nil:
		return result, errors.Join(fmt.Errorf("load %s: ended before the kill: %w", t.Name, scstore.ErrBusy), killErr)
	case errors.Is(err, scstore.ErrCorrupt):
		return result, errors.Join(err, killErr)
	case !wasKilled:
		return result, fmt.Errorf("load %s: failed before the kill: %w", t.Name, err)
	}
	return result, killErr
}
