package monitor

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/bench"
)

func TestBench_AnInterruptedRunLeavesThePlotAsItWas(t *testing.T) {
	dir := t.TempDir()
	earlier, absent := filepath.Join(dir, "earlier.svg"), filepath.Join(dir, "absent.svg")
	if err := os.WriteFile(earlier, []byte("<svg/>"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	o := bench.Options{Dir: dir, Quick: true, QEMU: true, Peers: []string{"nbdkit"}}
	if err := o.Validate(); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{earlier, absent} {
		if runBench(ctx, &cli.Env{Stderr: io.Discard}, o, path) == nil {
			t.Error("an interrupted run has succeeded")
		}
	}
	if got, err := os.ReadFile(earlier); err != nil || string(got) != "<svg/>" {
		t.Errorf("the earlier plot is now %q, %v", got, err)
	}
	if _, err := os.Stat(absent); err == nil {
		t.Error("an empty plot is left")
	}
}
