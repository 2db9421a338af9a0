package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
)

// Kind is the role of a target.
type Kind string

// The kinds of targets.
const (
	KindStore Kind = "store" // scstore itself
	KindPeer  Kind = "peer"  // compared with scstore
	KindLimit Kind = "limit" // a server that uses no disk
	KindLocal Kind = "local" // a file that QEMU opens without a server
	KindOther Kind = "other" // another build of scstore
)

// The names of the targets.
const (
	StoreName = "scstore"
	BareName  = "bare"
	OtherName = "other-scstore"
)

// exportName is the name of the export at every server.
const exportName = "bench"

// peer is a server of a raw file by another project.
type peer struct {
	name    string
	program string // the program whose version is reported
	argv    func(file, socket string) []string
}

func qemuNBD(aio string) func(file, socket string) []string {
	return func(file, socket string) []string {
		return []string{
			"qemu-nbd", "--format=raw", "--persistent", "--shared=16", "--socket=" + socket, "--export-name=" + exportName,
			"--cache=writeback", "--aio=" + aio, "--discard=unmap", file,
		}
	}
}

// peers returns the known peers, each with its fastest options: buffered, as the store is,
// and with io_uring, which reads two to three times as fast as threads here.
func peers() []peer {
	return []peer{
		{"qemu-nbd", "qemu-nbd", qemuNBD("io_uring")},
		{"qemu-nbd-threads", "qemu-nbd", qemuNBD("threads")},
		{"nbdkit", "nbdkit", func(file, socket string) []string {
			return []string{"nbdkit", "--foreground", "--threads=16", "--unix=" + socket, "file", "file=" + file}
		}},
		{"qemu-storage-daemon", "qemu-storage-daemon", func(file, socket string) []string {
			return []string{
				"qemu-storage-daemon",
				"--blockdev", "driver=file,node-name=file,filename=" + qemuEscape(file) + ",cache.direct=off,aio=io_uring,discard=unmap",
				"--blockdev", "driver=raw,node-name=disk,file=file",
				"--nbd-server", "addr.type=unix,addr.path=" + qemuEscape(socket) + ",max-connections=16",
				"--export", "type=nbd,id=export,node-name=disk,name=" + exportName + ",writable=on",
			}
		}},
	}
}

// qemuEscape doubles commas, which separate values in qemu's options.
func qemuEscape(s string) string { return strings.ReplaceAll(s, ",", ",,") }

// DefaultPeers returns the names of the peers that a run uses by default.
func DefaultPeers() []string { return []string{"qemu-nbd", "nbdkit", "qemu-storage-daemon"} }

// KnownPeers returns the names of all peers.
func KnownPeers() []string {
	var names []string
	for _, p := range peers() {
		names = append(names, p.name)
	}
	return names
}

// Target is a server that a run measured.
type Target struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Version string   `json:"version"`
	Command []string `json:"command"`
}

// target is a running server.
type target struct {
	Target
	url    string
	socket string   // of a peer's export, or of a store's API
	proc   *process // nil for a bare loop in this process
	stop   func() error
	files  string // the file or the folder with its data

	image      *blockdev // of a local file, which has no url
	imageFlags []string  // for qemu-img
}

// isBuild reports whether the target is a build of scstore.
func (t Target) isBuild() bool { return t.Kind == KindStore || t.Kind == KindOther }

// client runs a command of a build of scstore at its host.
func (t *target) client(ctx context.Context, args ...string) (string, error) {
	return output(ctx, append([]string{t.Command[0], "--host", "unix:" + t.socket}, args...)...)
}

// volume returns the URL of a build's volume, which it creates if necessary.
func (t *target) volume(ctx context.Context, name string, sizeBytes int64) (string, error) {
	if url, err := t.client(ctx, "nbd", "url", name); err == nil {
		return url, nil
	}
	if _, err := t.client(ctx, "volume", "create", name, "--size", strconv.FormatInt(sizeBytes, 10)); err != nil {
		return "", err
	}
	return t.client(ctx, "nbd", "url", name)
}

// usage returns the resources that the server has used so far.
func (t *target) usage() use {
	if t.proc == nil {
		return use{}
	}
	return t.proc.usage()
}

// answers returns a function that checks whether an export can be opened.
func answers(url string) func(context.Context) error {
	return func(ctx context.Context) error {
		c, err := dial(ctx, url, 1)
		if err != nil {
			return err
		}
		return c.Close()
	}
}

func unixURL(socket string) string { return "nbd+unix:///" + exportName + "?socket=" + socket }

// startPeer starts the named peer with a file of sizeBytes in dir, which it creates if
// necessary. Sockets are in runDir, whose path is short.
func startPeer(ctx context.Context, name, dir, runDir string, sizeBytes int64) (*target, error) {
	for _, p := range peers() {
		if p.name != name {
			continue
		}
		file := filepath.Join(dir, name+".raw")
		f, err := os.OpenFile(file, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, fmt.Errorf("make the disk of %s: %w", name, err)
		}
		if err := errors.Join(f.Truncate(sizeBytes), f.Close()); err != nil {
			return nil, fmt.Errorf("make the disk of %s: %w", name, err)
		}
		socket := filepath.Join(runDir, name+".sock")
		// A server that was killed leaves its socket, and some refuse to start if it
		// exists.
		if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("remove an old socket: %w", err)
		}
		t := &target{Name: name, Kind: KindPeer, Command: p.argv(file, socket), url: unixURL(socket), socket: socket}
		t.files = file
		if t.Version, err = firstLine(ctx, p.program, "--version"); err != nil {
			return nil, scstore.Hint(err, "install %s, or select other servers with scstore bench --peer NAME", p.program)
		}
		if t.proc, err = startProcess(ctx, t.Command, answers(t.url)); err != nil {
			return nil, err
		}
		t.stop = t.proc.stop
		return t, nil
	}
	return nil, fmt.Errorf("start the peer %q: want one of %s: %w", name, strings.Join(KnownPeers(), ", "), scstore.ErrInvalid)
}

func firstLine(ctx context.Context, argv ...string) (string, error) {
	text, err := output(ctx, argv...)
	line, _, _ := strings.Cut(text, "\n")
	return line, err
}

// startStore starts scstore in dir/scstore and creates the volume if necessary.
func startStore(ctx context.Context, binary, dir, runDir string, sizeBytes int64) (*target, error) {
	return startBuild(ctx, Target{Name: StoreName, Kind: KindStore}, binary, dir, runDir, sizeBytes)
}

// startBuild is startStore for any build of scstore. The target's name is that of its folder.
func startBuild(ctx context.Context, as Target, binary, dir, runDir string, sizeBytes int64) (*target, error) {
	t := &target{Target: as, socket: filepath.Join(runDir, as.Name+"-api.sock"), files: filepath.Join(dir, as.Name)}
	t.Command = []string{
		binary, "serve", "--dir", filepath.Join(dir, as.Name),
		"--api", "unix:" + t.socket, "--nbd", "unix:" + filepath.Join(runDir, as.Name+".sock"),
	}
	var err error
	if t.Version, err = firstLine(ctx, binary, "version"); err != nil {
		return nil, err
	}
	t.proc, err = startProcess(ctx, t.Command, func(ctx context.Context) error {
		_, err := t.client(ctx, "volume", "ls")
		return err
	})
	if err != nil {
		return nil, err
	}
	t.stop = t.proc.stop
	if t.url, err = t.volume(ctx, exportName, sizeBytes); err != nil {
		return nil, errors.Join(err, t.stop())
	}
	return t, nil
}

// startBare starts the bare loop: as a child process if there is a command for it, else in
// this process, where it competes with the load for CPU time.
func startBare(ctx context.Context, command []string, runDir string, sizeBytes int64) (*target, error) {
	socket := filepath.Join(runDir, "bare.sock")
	t := &target{Name: BareName, Kind: KindLimit, Version: "memory", url: unixURL(socket)}
	if len(command) > 0 {
		t.Command = append(append([]string(nil), command...), socket, strconv.FormatInt(sizeBytes, 10))
		var err error
		if t.proc, err = startProcess(ctx, t.Command, answers(t.url)); err != nil {
			return nil, err
		}
		t.stop = t.proc.stop
		return t, nil
	}
	t.Command = []string{"(in this process)"}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("start the bare loop: %w", err)
	}
	serveCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	var served error
	wg.Go(func() { served = ServeBare(serveCtx, l, sizeBytes) })
	t.stop = func() error {
		cancel()
		wg.Wait()
		return served
	}
	return t, nil
}

// fillConnections and the following sizes are the defaults of nbdcopy, with which users copy their disks.
const (
	fillConnections  = 4
	fillRequestBytes = 256 << 10
	fillPartBytes    = 128 << 20 // that one connection writes before it takes the next part
)

// fill writes the whole export once and flushes it, so that blocks which were never written do not distort the results. Several
// connections write different parts at once, which a server with a log interleaves. QEMU writes its local files by itself.
func fill(ctx context.Context, t *target, sizeBytes int64, seed uint64) (time.Duration, error) {
	start := time.Now()
	var err error
	if t.image != nil {
		o := LoadOptions{BlockBytes: fillUnit, Sequential: true, QueueDepth: 8, WorkingSetBytes: sizeBytes, Ops: sizeBytes / fillUnit}
		_, err = qemuJobFor(t, o).run(ctx)
	} else {
		err = fillInParts(ctx, t.url, sizeBytes, seed)
	}
	if err != nil {
		return 0, fmt.Errorf("fill %s: %w", t.Name, err)
	}
	return time.Since(start), nil
}

func fillInParts(ctx context.Context, url string, sizeBytes int64, seed uint64) error {
	parts, ctx := errgroup.WithContext(ctx)
	parts.SetLimit(fillConnections)
	for off := int64(0); off < sizeBytes; off += fillPartBytes {
		bytes := min(sizeBytes-off, fillPartBytes)
		parts.Go(func() error {
			_, err := Load(ctx, LoadOptions{
				URL: url, BlockBytes: fillRequestBytes, Sequential: true, QueueDepth: 8, Seed: seed,
				OffsetBytes: off, WorkingSetBytes: bytes, Ops: bytes / fillRequestBytes,
			})
			return err
		})
	}
	return parts.Wait()
}
