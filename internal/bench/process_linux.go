package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
)

const (
	startTimeout = 60 * time.Second // until a server answers
	stopTimeout  = 60 * time.Second // from SIGTERM to SIGKILL
	pollInterval = 10 * time.Millisecond
	maxErrorText = 8 << 10 // of a process's output, kept for its error
	// clockTicks is the unit of CPU time in /proc: 100 a second on Linux.
	clockTicks = 100
)

// process is a server as a child process. It has its own process group, so that an
// interrupt of the benchmark does not end it before its files are removed.
type process struct {
	cmd    *exec.Cmd
	said   tailBuffer
	exited chan struct{}
	err    error // of Wait; read after exited
}

// tailBuffer keeps the end of what is written to it.
type tailBuffer struct {
	mu sync.Mutex
	b  []byte
}

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.b = append(t.b, p...)
	if extra := len(t.b) - maxErrorText; extra > 0 {
		t.b = append(t.b[:0], t.b[extra:]...)
	}
	return len(p), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.b))
}

// startProcess starts argv and waits until ready returns nil.
func startProcess(ctx context.Context, argv []string, ready func(context.Context) error) (*process, error) {
	p, err := spawn(argv)
	if err != nil {
		return nil, err
	}
	if err := p.await(ctx, ready); err != nil {
		return nil, err
	}
	return p, nil
}

// spawn starts argv.
func spawn(argv []string) (*process, error) { return spawnBy(argv, (*exec.Cmd).Start) }

// spawnBy is spawn with a function that starts the command.
func spawnBy(argv []string, start func(*exec.Cmd) error) (*process, error) {
	p := &process{cmd: exec.Command(argv[0], argv[1:]...), exited: make(chan struct{})}
	p.cmd.Stderr = &p.said
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: unix.SIGKILL}
	if err := start(p.cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", argv[0], err)
	}
	go func() {
		p.err = p.cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

// await waits until ready returns nil. After an error the process has ended.
func (p *process) await(ctx context.Context, ready func(context.Context) error) error {
	name := p.cmd.Args[0]
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-p.exited:
			return fmt.Errorf("start %s: ended with %w: %s", name, cmpErr(p.err), p.said.String())
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("start %s: does not answer: %w: %s", name, err, p.said.String()), p.kill())
		case <-time.After(pollInterval):
		}
	}
}

// cmpErr returns an error also for exit status 0.
func cmpErr(err error) error {
	if err == nil {
		return errors.New("exit status 0")
	}
	return err
}

// stop sends SIGTERM, and SIGKILL if the process does not end.
func (p *process) stop() error {
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s: %w", p.cmd.Path, err)
	}
	select {
	case <-p.exited:
		return nil
	case <-time.After(stopTimeout):
		return errors.Join(fmt.Errorf("stop %s: still there after %s: %w", p.cmd.Path, stopTimeout, scstore.ErrBusy), p.kill())
	}
}

// kill sends SIGKILL and waits until the process has ended.
func (p *process) kill() error {
	err := p.cmd.Process.Kill()
	<-p.exited
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill %s: %w", p.cmd.Path, err)
	}
	return nil
}

// use is the resources that a process has used so far.
type use struct {
	cpuSeconds float64
	rssBytes   int64
}

// usage reads them from /proc. They are zero if the process has ended.
func (p *process) usage() use {
	dir := fmt.Sprintf("/proc/%d/", p.cmd.Process.Pid)
	stat, err := os.ReadFile(dir + "stat")
	if err != nil {
		return use{}
	}
	_, rest, _ := bytes.Cut(stat, []byte(") ")) // the name may hold anything
	fields := strings.Fields(string(rest))
	if len(fields) < 22 {
		return use{}
	}
	number := func(i int) int64 { n, _ := strconv.ParseInt(fields[i], 10, 64); return n }
	return use{
		cpuSeconds: float64(number(11)+number(12)) / clockTicks,
		rssBytes:   number(21) * int64(os.Getpagesize()),
	}
}

// watchMemory samples the process's anonymous memory until the returned function is called,
// which returns the peak in bytes. The kernel's own peak includes mapped files, which cost nothing.
func (p *process) watchMemory() (peak func() int64) {
	stop, result := make(chan struct{}), make(chan int64)
	go func() {
		tick := time.NewTicker(pollInterval)
		defer tick.Stop()
		for most := int64(0); ; {
			kib, _, _ := strings.Cut(field(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid), "RssAnon"), " ")
			n, _ := strconv.ParseInt(kib, 10, 64) // 0 if the process has ended
			most = max(most, n<<10)
			select {
			case <-tick.C:
			case <-stop:
				result <- most
				return
			}
		}
	}()
	return sync.OnceValue(func() int64 {
		close(stop)
		return <-result
	})
}

// output runs a command and returns its trimmed output.
func output(ctx context.Context, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("run %s: %w: %s", strings.Join(argv, " "), err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(stdout.String()), nil
}
