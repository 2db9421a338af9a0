package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"scstore"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/files"
	"scstore/internal/storage/mount"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// mountAt returns what a mount at a host would show.
func mountAt(t *testing.T, h running) mount.Files {
	t.Helper()
	fs := sure(files.New(t.Context(), files.Options{Catalog: h.names, Volumes: h.FileVolumes, Dir: t.TempDir(), Logger: h.log}))(t)
	t.Cleanup(func() { _ = fs.Close() }) // its host may be off
	return h.Attach(fs, "")
}

// Each kind of work begins before the drain. What it has made must be there when the drained host is off.
//
//test:slow
func TestDrain_WaitsForWorkInFlight(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1"), t.Context()
	a1, b1, content := f.hosts["a1"], f.hosts["b1"], fill(7, scstore.BlockSize)
	f.image("a1", "read")
	arriving := sure(a1.BeginImport(ctx, "arriving", "", diskBytes))(t)
	defer func() { f.try(arriving.Abort()) }()
	sure(a1.CreateVolume(ctx, api.CreateVolume{Name: "written", SizeBytes: diskBytes}))(t)
	writer := a1.dial(t, "written")
	reader, tree := a1.dial(t, "read"), mountAt(t, a1)
	made := sure(tree.Make(ctx, tree.Root(), "copied", fusefs.New{Mode: syscall.S_IFREG | 0o644}))(t)
	copied := sure(tree.Open(ctx, made.ID, true))(t)
	export, endExport := context.WithCancel(ctx)
	defer endExport()
	go func() {
		_ = a1.api.RunJob(export, "export", "read", func(ctx context.Context, _ func(done, total int64)) (api.Result, error) {
			<-ctx.Done()
			return api.Result{}, nil
		})
	}()
	want := []string{
		"arriving, which it is importing or creating", "volume written", "its job export read",
		"a program that uses copied, which has copied open there",
		shell.Process(os.Getpid()) + ", which has read open there", shell.Process(os.Getpid()) + ", which has written open there",
	}
	left := func() (list []string) {
		for _, d := range sure(b1.Dependents(ctx, "a1"))(t) {
			list = append(list, d.String())
		}
		return list
	}
	testkit.Eventually(t, "a dry run names the import and the job", func() bool {
		awaited := fmt.Sprint(sure(a1.DrainHost(ctx, "a1", api.DrainHost{WithinMs: 600_000, DryRun: true}))(t).Awaited)
		return strings.Contains(awaited, want[0]) && strings.Contains(awaited, want[2])
	})
	drained := make(chan error, 1)
	go func() {
		d, err := a1.DrainHost(ctx, "a1", api.DrainHost{WithinMs: 600_000})
		drained <- errors.Join(err, d.Err())
	}()
	testkit.Eventually(t, "only the work is left, as another host sees it", func() bool { return len(drained) > 0 || slices.Equal(left(), want) })
	if len(drained) > 0 {
		t.Fatalf("the drain has ended while the host has work: %v", <-drained)
	}
	if _, err := tree.Make(ctx, tree.Root(), "late", fusefs.New{Mode: syscall.S_IFREG | 0o644}); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("a new file at the drained host: %v", err)
	}

	endExport()
	write(t, writer, content, 0)
	f.try(errors.Join(reader.Close(), writer.Close()))
	f.try(copied.WriteAt(ctx, content, 0))
	f.try(copied.Close())
	f.try(arriving.WriteAt(content, 0))
	sure(arriving.Commit(ctx))(t)
	f.try(<-drained)
	f.off("a1")
	f.wantBlock("b1", "arriving", 0, 7)
	f.wantBlock("b1", "written", 0, 7)
	if got := sure(b1.exported(ctx, "copied"))(t); !bytes.HasPrefix(got, content) {
		t.Errorf("the file begins with %d", got[0])
	}
}

// The host that takes a volume disconnects its readers. Another reader is at a third host.
//
//test:slow
func TestDrain_WaitsForAReaderAtTheDestination(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "c1"), t.Context()
	a1 := f.hosts["a1"]
	var readers []*nbd.Client
	for _, site := range []string{"b", "c"} {
		folder := "to-" + site + "/"
		name := folder + "v"
		f.volume("a1", name, api.Placement{})
		f.rule(api.SetPolicy{Name: folder, Sites: &[]string{"a", site}})
		f.write(name, 12, pastValue)
		for _, host := range []string{"b1", "c1"} {
			f.hosts[host].mustGet(t, name)
			readers = append(readers, f.hosts[host].dial(t, name))
		}
		f.write(name, 12, presentValue)
	}

	drained := make(chan error, 1)
	go func() {
		d, err := a1.DrainHost(ctx, "a1", api.DrainHost{WithinMs: 600_000})
		drained <- errors.Join(err, d.Err())
	}()
	testkit.Eventually(t, "the drain is under way, and the vote has left", func() bool {
		left := sure(f.hosts["b1"].Dependents(ctx, "a1"))(t)
		return !slices.ContainsFunc(left, func(d api.Dependent) bool { return d.Kind == api.DependsVote })
	})
	for _, reader := range readers {
		got := make([]byte, scstore.BlockSize)
		if f.try(reader.ReadAt(ctx, got, 12*scstore.BlockSize)); got[0] != pastValue {
			t.Errorf("a reader has got %d", got[0])
		}
		f.try(reader.Close())
	}
	f.try(<-drained)
	f.off("a1")
	f.wantBlock("b1", "to-b/v", 12, presentValue)
	f.wantBlock("c1", "to-c/v", 12, presentValue)
}

// A file is taken from the host that writes it. Its inode has the length of an earlier moment then.
func TestMount_AFileThatMovesWhileItIsWrittenKeepsItsLength(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1"), t.Context()
	a1, b1 := f.hosts["a1"], f.hosts["b1"]
	here, there := mountAt(t, a1), mountAt(t, b1)
	for _, name := range []string{"closed", "abandoned"} {
		id := sure(here.Make(ctx, here.Root(), name, fusefs.New{Mode: syscall.S_IFREG | 0o644}))(t).ID
		writer := sure(here.Open(ctx, id, true))(t)
		for block := range int64(2) {
			f.try(writer.WriteAt(ctx, fill(7, scstore.BlockSize), block*scstore.BlockSize))
			f.try(writer.Sync(ctx))
		}
		sure(a1.Move(ctx, name, api.Move{To: "b"}, nil))(t)
		sure(b1.Names.Ready(ctx, name))(t)
		if name == "closed" {
			f.try(writer.Close())
		} else { // as if its host were lost
			f.try(sure(there.Open(ctx, id, true))(t).Close())
		}
		sure(b1.Names.Ready(ctx, name))(t)
		if size := sure(there.Get(ctx, id))(t).Size; size != 2*scstore.BlockSize {
			t.Errorf("the file that was %s has %d bytes", name, size)
		}
	}
}
