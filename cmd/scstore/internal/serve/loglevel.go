package serve

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/base/logging"
)

var logLevels = map[string]slog.Level{
	"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "warning": slog.LevelWarn, "error": slog.LevelError,
}

// levelFlag is the value of --log-level, or empty.
type levelFlag string

// Set accepts the name of a level in either case.
func (l *levelFlag) Set(text string) error {
	text = strings.ToLower(text)
	if _, known := logLevels[text]; !known {
		return errors.New("the levels are debug, info, warn and error")
	}
	*l = levelFlag(text)
	return nil
}

// String returns the name of the level.
func (l *levelFlag) String() string { return string(*l) }

// Type is the kind of value that help shows.
func (*levelFlag) Type() string { return "level" }

// level returns the level in force. The flag or its setting comes first, then quiet, and then the environment.
// Errors: ErrInvalid.
func (l levelFlag) level(quiet bool, getenv func(string) string) (slog.Level, error) {
	switch text := getenv("SCSTORE_LOG_LEVEL"); {
	case l != "":
	case quiet:
		return slog.LevelWarn, nil
	case text == "":
		return slog.LevelInfo, nil
	default:
		if err := l.Set(text); err != nil {
			return 0, fmt.Errorf("SCSTORE_LOG_LEVEL %q: %v: %w", text, err, scstore.ErrInvalid)
		}
	}
	return logLevels[string(l)], nil
}

// newLogger returns the log of a host, which writes lines to standard error.
func newLogger(e *cli.Env) *slog.Logger {
	o := &slog.HandlerOptions{Level: &e.LogLevel}
	if e.JSON {
		return slog.New(slog.NewJSONHandler(e.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(e.Stderr, o))
}

// protectFromLogReader keeps a host running if the reader of its standard error stalls or ends.
func protectFromLogReader(e *cli.Env) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // children would inherit an ignored signal
	e.Stderr = &logging.Output{To: e.Stderr, Dropped: func(lines int) {
		newLogger(e).Warn("lines are missing here, because the log was not being read; scstore support has the latest", "lines", lines)
	}}
}
