package main

import (
	_ "embed"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
)

// release is the number of the release. It ends in -dev between two releases. scripts/deb reads the same file.
//
//go:embed VERSION
var release string

// commit is the revision, set by the linker (Makefile).
var commit string

// buildInfo describes this binary.
type buildInfo struct {
	Version  string `json:"version"` // the number of the release
	Revision string `json:"revision,omitempty"`
	Modified bool   `json:"modified,omitempty"` // there were uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// build returns the information that the linker has stored.
func build() buildInfo {
	b := buildInfo{
		Version: strings.TrimSpace(release), Revision: commit, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

// version returns the version for display and comparison. The revision tells apart the builds between two releases.
func (b buildInfo) version() string {
	if strings.HasSuffix(b.Version, "-dev") && b.Revision != "" {
		return fmt.Sprintf("%s+%.8s", b.Version, b.Revision)
	}
	return b.Version
}

func newVersion(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "print the version of this program",
		Args:  cli.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			b := build()
			return e.Print(b, func(w io.Writer) {
				fmt.Fprintf(w, "scstore %s %s %s\n", b.version(), b.Go, b.Platform)
			})
		},
	}
}
