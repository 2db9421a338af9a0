package e2e

import (
	"context"
	"io"
	"strings"
)

// maxObservedBytes is how much of a command's output an Observer gets.
const maxObservedBytes = 2 << 10

// Observer is told what hosts print, and what is done to them. Its methods are called concurrently.
type Observer interface {
	// Started returns the writer for the standard error of a host that has just been started in a folder.
	Started(s *Server, dir string) io.Writer
	// Step is told of each command, signal and change of the network.
	Step(format string, args ...any)
}

type observerKey struct{}

// WithObserver returns a context for Serve, OpenSites and Output. Observed hosts log at the level debug.
func WithObserver(ctx context.Context, o Observer) context.Context {
	return context.WithValue(ctx, observerKey{}, o)
}

func observerOf(ctx context.Context) Observer {
	if o, observed := ctx.Value(observerKey{}).(Observer); observed {
		return o
	}
	return nobody{}
}

type nobody struct{}

func (nobody) Started(*Server, string) io.Writer { return io.Discard }
func (nobody) Step(string, ...any)               {}

func isDebugLine(text string) bool {
	return strings.Contains(text, " level=DEBUG ") || strings.Contains(text, `"level":"DEBUG"`)
}
