package testkit_test

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"

	"scstore/internal/testkit"
)

func TestWriteProgram_RunsWhileOthersAreStarted(t *testing.T) {
	dir := t.TempDir()
	var all errgroup.Group
	all.SetLimit(16)
	for i := range 500 {
		all.Go(func() error {
			path := filepath.Join(dir, strconv.Itoa(i))
			if err := testkit.WriteProgram(path, []byte("#!/bin/sh\n")); err != nil {
				return err
			}
			return exec.CommandContext(t.Context(), path).Run()
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
}
