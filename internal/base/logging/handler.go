// Package logging makes the log of a host readable, and keeps its end in memory.
//
// Most of the program knows volumes and hosts only by their ids. A Journal adds the names that people know. It also keeps
// the latest lines of every level, so that a support bundle can explain a failure for which nobody had turned on debugging.
package logging

import (
	"context"
	"errors"
	"io"
	"log/slog"
)

// The limits of the lines that are kept in memory.
const (
	MaxDebugBytes = 4 << 20 // of debug lines
	MaxOtherBytes = 1 << 20 // of all other lines, which a flood of debug lines therefore cannot displace
	MaxLineBytes  = 4 << 10 // the rest of a longer line is dropped
)

// Journal is the log of one host. Safe for concurrent use.
type Journal struct {
	names  names
	recent recent
}

// Logger returns a logger that writes to the journal. It passes the lines that output has enabled on to output.
func (j *Journal) Logger(output slog.Handler) *slog.Logger {
	return slog.New(handler{
		names:  &j.names,
		output: output,
		debug:  slog.NewTextHandler(ringWriter{&j.recent, &j.recent.debug, MaxDebugBytes}, nil),
		other:  slog.NewTextHandler(ringWriter{&j.recent, &j.recent.other, MaxOtherBytes}, nil),
	})
}

// NameWith sets the function that finds the name for an id, or returns "". A line can be logged under any lock, so the
// function must not wait for one, and must not log.
func (j *Journal) NameWith(find func(id string) string) { j.names.find.Store(&find) }

// WriteTo writes the lines that are in memory, the oldest first.
func (j *Journal) WriteTo(w io.Writer) (written int64, err error) {
	for _, l := range j.recent.all() {
		n, err := io.WriteString(w, l.text)
		written += int64(n)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// handler adds names to each record, and sends it to the output and to one of the two rings.
type handler struct {
	names                *names
	output, debug, other slog.Handler
}

func (handler) Enabled(context.Context, slog.Level) bool { return true }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	routine := r.Level < slog.LevelInfo
	named := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for attr := range r.Attrs {
		named.AddAttrs(h.names.explain(attr, r.Time, routine)...)
	}
	kept := h.other
	if routine {
		kept = h.debug
	}
	err := kept.Handle(ctx, named)
	if h.output.Enabled(ctx, r.Level) {
		err = errors.Join(err, h.output.Handle(ctx, named))
	}
	return err
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.names, h.output.WithAttrs(attrs), h.debug.WithAttrs(attrs), h.other.WithAttrs(attrs)}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.names, h.output.WithGroup(name), h.debug.WithGroup(name), h.other.WithGroup(name)}
}
