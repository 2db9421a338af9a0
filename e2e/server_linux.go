package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"scstore"
	"scstore/nbd"
)

const (
	// startTimeout is how long a host may take to get ready.
	startTimeout = 60 * time.Second
	// stopTimeout is how long it may take to end after SIGTERM; its own limit is 60 s.
	stopTimeout = 70 * time.Second
	// maxSaidBytes is how much of a host's output is kept.
	maxSaidBytes = 512 << 10
	// readyLine is what "scstore serve" prints once it serves.
	readyLine = "scstore: ready"
)

// Server is one run of "scstore serve". Safe for concurrent use.
type Server struct {
	binary, dir string
	cmd         *exec.Cmd
	observer    Observer
	readyAfter  time.Duration
	exited      chan struct{}

	mu   sync.Mutex
	said []byte // end of standard error, at most maxSaidBytes
}

// Serve starts a host in dir and returns when it reports that it is ready. End it with Stop
// or Kill.
//
// Errors: *exec.ExitError, with the host's output, if it ended instead; ErrUnreachable if
// it is not ready after a minute.
func Serve(ctx context.Context, binary, dir string, args ...string) (*Server, error) {
	return serve(ctx, StartChild, binary, dir, args...)
}

// serve is Serve with another function to start the process.
func serve(ctx context.Context, start func(*exec.Cmd) error, binary, dir string, args ...string) (*Server, error) {
	s := &Server{binary: binary, dir: dir, observer: observerOf(ctx), exited: make(chan struct{})}
	s.cmd = exec.Command(binary, append([]string{"serve", "--dir", dir}, args...)...)
	s.cmd.SysProcAttr = childAttributes()
	if _, unobserved := s.observer.(nobody); !unobserved {
		s.cmd.Env = append([]string{"SCSTORE_LOG_LEVEL=debug"}, os.Environ()...) // earlier releases would refuse the flag
	}
	s.observer.Step("start %s", strings.Join(s.cmd.Args, " "))
	stderr, err := s.cmd.StderrPipe()
	if err != nil {
		return nil, fmt.Errorf("start a host in %s: %w", dir, err)
	}
	began := time.Now()
	if err := start(s.cmd); err != nil {
		return nil, fmt.Errorf("start a host in %s: %w", dir, err)
	}
	ready := make(chan time.Duration, 1)
	go s.listen(stderr, s.observer.Started(s, dir), began, ready)
	timer := time.NewTimer(startTimeout)
	defer timer.Stop()
	select {
	case s.readyAfter = <-ready:
		return s, nil
	case <-s.exited:
		return nil, fmt.Errorf("start a host in %s: %w: %s", dir, s.exitError(), s.Said())
	case <-ctx.Done():
		return nil, errors.Join(context.Cause(ctx), s.Kill())
	case <-timer.C:
		return nil, errors.Join(fmt.Errorf("start a host in %s: not ready after %s: %w: %s", dir, startTimeout, scstore.ErrUnreachable, s.Said()), s.Kill())
	}
}

// childAttributes makes a child end with its parent (I1). It also keeps interrupts from the
// keyboard away from the child, because the parent handles them.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// starter starts children on a thread that never ends. Linux sends Pdeathsig when the
// thread that started a child ends, not the process, and Go ends some threads while a
// program runs, such as those with which package wan enters its namespaces.
var starter = sync.OnceValue(func() chan<- func() {
	calls := make(chan func())
	go func() {
		runtime.LockOSThread()
		for call := range calls {
			call()
		}
	}()
	return calls
})

// StartChild starts a program that ends with this one, whichever goroutine calls it. It
// sets cmd.SysProcAttr.
func StartChild(cmd *exec.Cmd) error {
	cmd.SysProcAttr = childAttributes()
	started := make(chan error, 1)
	starter() <- func() { started <- cmd.Start() }
	return <-started
}

// listen records the host's output until it ends.
func (s *Server) listen(stderr io.Reader, log io.Writer, began time.Time, ready chan<- time.Duration) {
	lines := bufio.NewScanner(stderr)
	lines.Buffer(nil, maxSaidBytes)
	for lines.Scan() {
		fmt.Fprintln(log, lines.Text())
		if isDebugLine(lines.Text()) {
			continue
		}
		if lines.Text() == readyLine {
			ready <- time.Since(began)
		}
		s.mu.Lock()
		s.said = append(append(s.said, lines.Bytes()...), '\n')
		if extra := len(s.said) - maxSaidBytes; extra > 0 {
			s.said = append(s.said[:0], s.said[extra:]...)
		}
		s.mu.Unlock()
	}
	_ = s.cmd.Wait() // ProcessState has the result
	fmt.Fprintln(log, "the process has ended:", s.cmd.ProcessState)
	close(s.exited)
}

// exitError returns how the host ended. Precondition: it has ended.
func (s *Server) exitError() error {
	if s.cmd.ProcessState.Success() {
		return fmt.Errorf("it ended by itself: %w", scstore.ErrClosed)
	}
	return &exec.ExitError{ProcessState: s.cmd.ProcessState}
}

// ReadyAfter returns the time from the start of the process to its ready line.
func (s *Server) ReadyAfter() time.Duration { return s.readyAfter }

// PID returns the process id.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Said returns the end of the host's standard error, without debug lines.
func (s *Server) Said() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.TrimSpace(string(s.said))
}

// Exited is closed when the process has ended; then ExitCode is known.
func (s *Server) Exited() <-chan struct{} { return s.exited }

// ExitCode returns the host's exit code, or -1 if a signal ended it. Precondition: it has
// ended.
func (s *Server) ExitCode() int { return s.cmd.ProcessState.ExitCode() }

// Kill ends the host with SIGKILL and waits until it has ended. Idempotent.
func (s *Server) Kill() error {
	if err := s.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill the host in %s: %w", s.dir, err)
	}
	<-s.exited
	return nil
}

// Stop ends the host with SIGTERM and waits. Errors: the host's output if it did not end
// cleanly.
func (s *Server) Stop() error {
	s.observer.Step("send SIGTERM to the host in %s", s.dir)
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop the host in %s: %w", s.dir, err)
	}
	select {
	case <-s.exited:
	case <-time.After(stopTimeout):
		return errors.Join(fmt.Errorf("stop the host in %s: still there after %s: %w", s.dir, stopTimeout, scstore.ErrBusy), s.Kill())
	}
	if code := s.ExitCode(); code != 0 {
		return fmt.Errorf("stop the host in %s: %w: %s", s.dir, s.exitError(), s.Said())
	}
	return nil
}

// Run runs a client command on the host and returns its standard output. Errors:
// *exec.ExitError, with the command's messages.
func (s *Server) Run(ctx context.Context, args ...string) (string, error) {
	return Output(WithObserver(ctx, s.observer), append([]string{s.binary, "--host", "unix:" + filepath.Join(s.dir, "api.sock")}, args...)...)
}

// URL returns the NBD URL of an export.
func (s *Server) URL(export string) string {
	return nbd.Address{Network: "unix", Addr: s.Socket(), Export: export}.String()
}

// Socket returns the path of the NBD socket.
func (s *Server) Socket() string { return filepath.Join(s.dir, "nbd.sock") }

// Output runs a program to its end and returns its standard output. Errors:
// *exec.ExitError, with the program's messages.
func Output(ctx context.Context, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.WaitDelay = time.Second
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	observer := observerOf(ctx)
	observer.Step("run %.*s", maxObservedBytes, strings.Join(argv, " "))
	err := StartChild(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	observer.Step("%s has ended with %v, output %.*q, messages %.*q", filepath.Base(argv[0]), cmd.ProcessState, maxObservedBytes, stdout.Bytes(), maxObservedBytes, stderr.Bytes())
	if err != nil {
		said := strings.TrimSpace(stderr.String() + "\n" + stdout.String())
		return stdout.String(), fmt.Errorf("run %s: %w: %s", strings.Join(argv, " "), err, said[:min(len(said), maxSaidBytes)])
	}
	return stdout.String(), nil
}
