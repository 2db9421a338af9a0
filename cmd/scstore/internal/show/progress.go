package show

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"scstore/cmd/scstore/internal/cli"
)

// lineInterval is the time between two lines of progress without a terminal.
const lineInterval = 3 * time.Second

// Progress shows the progress of a long command, with its rate and the remaining time. It is safe
// for concurrent use.
type Progress struct {
	mu    sync.Mutex
	bar   *progressbar.ProgressBar // on a terminal
	out   io.Writer                // without a terminal; nil: silent
	label string
	total int64
	done  int64
	start time.Time
	last  time.Time
	ended bool
	share bool // The numbers are only weights, so a rate would mean nothing.
}

// NewProgress starts the display for a command that processes total bytes.
func NewProgress(e *cli.Env, label string, total int64) *Progress {
	return (&Progress{label: label, total: total}).begin(e)
}

// NewShare starts the display for a command that weighs its steps by the sizes of volumes, but does not process that many bytes.
func NewShare(e *cli.Env, label string) *Progress {
	return (&Progress{label: label, share: true}).begin(e)
}

func (p *Progress) begin(e *cli.Env) *Progress {
	p.start = time.Now()
	p.last = p.start
	if e.Quiet || e.JSON {
		return p
	}
	if f, ok := e.Stderr.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		p.bar = progressbar.NewOptions64(p.total,
			progressbar.OptionSetWriter(f),
			progressbar.OptionSetDescription(p.label),
			progressbar.OptionShowBytes(!p.share),
			progressbar.OptionUseIECUnits(true),
			progressbar.OptionSetPredictTime(!p.share),
			progressbar.OptionThrottle(100*time.Millisecond),
			progressbar.OptionClearOnFinish(),
			progressbar.OptionFullWidth(),
		)
		return p
	}
	p.out = e.Stderr
	return p
}

// At reports that the first n bytes are done.
func (p *Progress) At(n int64) { p.Set(n, p.total) }

// Set reports that n of total bytes are done.
func (p *Progress) Set(n, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n <= p.done || p.ended {
		return
	}
	p.done = n
	if p.bar != nil {
		if total != p.total {
			p.bar.ChangeMax64(total)
		}
		_ = p.bar.Set64(min(n, total)) // only drawing
	}
	p.total = total
	if now := time.Now(); p.out != nil && now.Sub(p.last) >= lineInterval {
		p.last = now
		p.line(now)
	}
}

// line prints one line. Precondition: mu is held.
func (p *Progress) line(now time.Time) {
	if p.share {
		fmt.Fprintf(p.out, "scstore: %s: %d %%\n", p.label, int(100*float64(p.done)/float64(max(p.total, p.done))))
		return
	}
	rate := float64(p.done) / now.Sub(p.start).Seconds()
	left := time.Duration(float64(p.total-p.done) / rate * float64(time.Second)).Round(time.Second)
	fmt.Fprintf(p.out, "scstore: %s: %s of %s, %s/s, %s left\n", p.label, Size(p.done), Size(p.total), Size(int64(rate)), left)
}

// End removes the progress bar. Nothing is shown afterwards.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	if p.bar != nil {
		_ = p.bar.Clear() // only drawing
	}
}
