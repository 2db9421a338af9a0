package encryption

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"scstore"
	"scstore/internal/base/userinput"
)

const (
	// MinKeyBytes is the length of the shortest data key.
	MinKeyBytes = 16
	// MaxKeyBytes bounds a file with a key, and what a command prints.
	MaxKeyBytes = 64 << 10
	// CommandTimeout is how long a command has to print a key.
	CommandTimeout = time.Minute

	// maxComplaintBytes is how much of a failed command's message is repeated.
	maxComplaintBytes = 500
)

// Source is where a data key comes from. The zero value is none.
type Source struct {
	File    string
	Command string // for sh -c; it prints the key
}

// IsSet reports whether there is a source.
func (s Source) IsSet() bool { return s != Source{} }

// String names the source for messages. It leaves a command out, which may contain a secret.
func (s Source) String() string {
	if s.File != "" {
		return fmt.Sprintf("file %q", s.File)
	}
	return "data-key-command"
}

// Read fetches the key. Errors: ErrNotFound, ErrInvalid; ErrUnreachable if the command fails, which may pass.
func (s Source) Read(ctx context.Context) (Key, error) { return s.read(ctx, func(*exec.Cmd) {}) }

// ReadAsService is Read with the working directory and the environment that systemd gives a service.
func (s Source) ReadAsService(ctx context.Context) (Key, error) {
	return s.read(ctx, func(cmd *exec.Cmd) {
		cmd.Dir, cmd.Env = "/", []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	})
}

func (s Source) read(ctx context.Context, prepare func(*exec.Cmd)) (key Key, err error) {
	switch {
	case s.File != "" && s.Command != "":
		return nil, scstore.Hint(fmt.Errorf("the data key has both a file and a command: %w", scstore.ErrInvalid),
			"use either data-key-file or data-key-command")
	case s.File != "":
		key, err = userinput.File(s.File, MaxKeyBytes)
	default:
		key, err = s.run(ctx, prepare)
	}
	if err != nil {
		return nil, fmt.Errorf("get the data key: %w", err)
	}
	if n := len(key.trimmed()); n < MinKeyBytes {
		err := fmt.Errorf("the data key from %s has %d bytes, want at least %d: %w", s, n, MinKeyBytes, scstore.ErrInvalid)
		return nil, scstore.Hint(err, "openssl rand -hex 32 makes a new key")
	}
	return key, nil
}

func (s Source) run(ctx context.Context, prepare func(*exec.Cmd)) (Key, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, CommandTimeout, fmt.Errorf("no key within %v", CommandTimeout))
	defer cancel()
	printed, complaint := &capped{limit: MaxKeyBytes + 1}, &capped{limit: maxComplaintBytes}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", s.Command)
	cmd.Stdout, cmd.Stderr = printed, complaint
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // An agent that the command has started may keep its output open.
	prepare(cmd)
	err := cmd.Run()
	if n := len(Key(printed.kept.Bytes()).trimmed()); err == nil && n < MinKeyBytes { // A pipe hides the failure of its first program.
		err = fmt.Errorf("%d bytes of output, want at least %d", n, MinKeyBytes)
	}
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s: %w: %w", s, context.Cause(ctx), scstore.ErrUnreachable)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		said := strings.Join(strings.Fields(complaint.kept.String()), " ")
		return nil, fmt.Errorf("%s has failed with %s: %w", s, strings.TrimSuffix(err.Error()+": "+said, ": "), scstore.ErrUnreachable)
	case printed.kept.Len() > MaxKeyBytes:
		return nil, fmt.Errorf("%s has printed more than %d bytes: %w", s, MaxKeyBytes, scstore.ErrInvalid)
	}
	return printed.kept.Bytes(), nil
}

// capped keeps the beginning of what is written to it.
type capped struct {
	limit int
	kept  bytes.Buffer
}

func (c *capped) Write(p []byte) (int, error) {
	c.kept.Write(p[:min(len(p), c.limit-c.kept.Len())])
	return len(p), nil
}
