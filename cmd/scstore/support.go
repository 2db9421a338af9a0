package main

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

// bundled lists the files of a support bundle, with their routes. None of these answers has a secret. A heap
// profile has only sizes and places in the code.
var bundled = []struct{ name, path string }{
	{"status.json", "/v1/status"}, {"cluster.json", "/v1/cluster"}, {"hosts.json", "/v1/hosts"}, {"volumes.json", "/v1/volumes"},
	{"images.json", "/v1/images"}, {"machines.json", "/v1/vms"}, {"networks.json", "/v1/networks"}, {"jobs.json", "/v1/jobs"},
	{"events.txt", "/v1/events?follow=0"}, {"metrics.txt", "/metrics"},
	{"goroutines.txt", "/debug/pprof/goroutine?debug=1"}, {"heap.pprof", "/debug/pprof/heap"},
}

// bundle is the result of support.
type bundle struct {
	File    string   `json:"file"`
	Missing []string `json:"missing"` // the parts that the host has not given, with the reasons
}

func newSupport(e *environ) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "support FILE.zip",
		Short: "collect a host's diagnostics for a bug report",
		Long: `Collect the status, lists, jobs, events, metrics and profiles of a host in a ZIP file.

The file contains names, addresses, tags and descriptions. It contains no volume data, user
data, keys, tokens or passwords. Add the host's log yourself: journalctl -u scstore.`,
		Args: exactArgs("FILE"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if _, err := c.Status(cmd.Context()); err != nil {
				return err
			}
			out := bundle{File: args[0]}
			err := checkTarget(out.File, force)
			if err == nil {
				out.Missing, err = saveBundle(cmd.Context(), c, out.File)
			}
			if err != nil {
				return fmt.Errorf("write %q: %w", out.File, err)
			}
			for _, m := range out.Missing {
				e.message("warning: %s", m)
			}
			e.message("wrote %s", out.File)
			return e.print(out, nil)
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false, "replace FILE if it exists")
	return cmd
}

// saveBundle writes the file, or leaves none. A host that is ill may refuse some parts: the others are written.
func saveBundle(ctx context.Context, c *api.Client, file string) (missing []string, err error) {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // the user names it
	if err != nil {
		return nil, err
	}
	archive, missing := zip.NewWriter(f), []string{}
	for _, part := range bundled {
		var w io.Writer
		if w, err = archive.CreateHeader(&zip.FileHeader{Name: part.name, Method: zip.Deflate, Modified: time.Now()}); err != nil {
			break
		}
		if refused := c.CopyAnswer(ctx, w, part.path); refused != nil {
			missing = append(missing, fmt.Sprintf("%s is not complete: %s", part.name, oneLine(refused.Error())))
		}
	}
	if err = errors.Join(err, archive.Close(), f.Close(), context.Cause(ctx)); err != nil {
		return nil, errors.Join(err, os.Remove(file))
	}
	return missing, nil
}
