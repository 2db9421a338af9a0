package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/nbd"
)

// qemu-img bench has the block layer and the NBD client of QEMU, so it shows what a guest's disk can do. It takes a
// number of requests and not a time. These rates turn a time into a number, which is then the same for all targets.
const (
	qemuRequestsPerSecond = 20_000
	qemuFlushesPerSecond  = 2_000
	qemuBytesPerSecond    = 1 << 30
	// qemuTime limits the time that is turned into a number.
	qemuTime = 10 * time.Second
)

// The targets that only QEMU's client measures.
const (
	Qcow2Name = "local-qcow2" // through the page cache, as QEMU has it by default
	RawName   = "local-raw"   // with direct I/O, if the file system has that
	NullName  = "null"        // nbdkit's null plugin: the limit of QEMU's NBD client
)

// blockdev describes a node of QEMU's block layer.
type blockdev struct {
	Driver   string     `json:"driver"`
	Filename string     `json:"filename,omitempty"`
	Offset   int64      `json:"offset,omitempty"`
	Size     int64      `json:"size,omitempty"`
	File     *blockdev  `json:"file,omitempty"`
	Export   string     `json:"export,omitempty"`
	Server   unixServer `json:"server,omitzero"`

	Children      []*blockdev `json:"children,omitempty"`
	VoteThreshold int         `json:"vote-threshold,omitempty"`
}

type unixServer struct {
	Type string `json:"type"`
	Path string `json:"path"`
}

// qemuJob is one run of qemu-img bench.
type qemuJob struct {
	load   LoadOptions // with defaults; its Ops are the number of requests
	target *target
}

// qemuJobFor returns the job that applies a load of only reads or only writes to a target.
func qemuJobFor(t *target, o LoadOptions) qemuJob {
	j := qemuJob{load: o, target: t}
	if o.Ops == 0 {
		rate := min(qemuRequestsPerSecond, qemuBytesPerSecond/o.BlockBytes)
		if o.FlushEvery > 0 {
			rate = min(rate, qemuFlushesPerSecond*o.FlushEvery)
		}
		j.load.Ops = max(int64(float64(rate)*min(o.Duration, qemuTime).Seconds()), 1)
	}
	return j
}

// scatteringStep returns a step that visits each of some blocks once before it repeats one, and never two neighbours in
// a row. qemu-img has no random requests.
func scatteringStep(blocks, blockBytes int64) int64 {
	const maxStepBytes = 1<<31 - 1
	step := max(min(blocks, maxStepBytes/blockBytes)*382/1000, 1) // the golden section spreads them evenly
	for greatestDivisor(step, blocks) != 1 {
		step--
	}
	return step
}

func greatestDivisor(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// image returns the name under which qemu-img opens the working set.
func (j qemuJob) image() (string, error) {
	whole := j.target.image
	if whole == nil {
		a, err := nbd.ParseURL(j.target.url)
		if err != nil {
			return "", err
		}
		whole = &blockdev{Driver: "nbd", Export: a.Export, Server: unixServer{a.Network, a.Addr}}
	}
	text, err := json.Marshal(blockdev{Driver: "raw", Offset: j.load.OffsetBytes, Size: j.load.WorkingSetBytes, File: whole})
	return "json:" + string(text), err
}

func (j qemuJob) argv() ([]string, error) {
	o, step := j.load, int64(j.load.BlockBytes)
	if !o.Sequential {
		step *= scatteringStep(o.WorkingSetBytes/step, step)
	}
	image, err := j.image()
	argv := []string{
		"qemu-img", "bench", "-c", strconv.FormatInt(o.Ops, 10), "-d", strconv.Itoa(o.QueueDepth),
		"-s", strconv.Itoa(o.BlockBytes), "-S", strconv.FormatInt(step, 10),
	}
	if o.ReadPercent == 0 {
		argv = append(argv, "-w", "--pattern=165") // the default is zeros, which a store need not keep
	}
	if o.FlushEvery > 0 {
		argv = append(argv, "--flush-interval="+strconv.Itoa(o.FlushEvery))
	}
	return append(append(argv, j.target.imageFlags...), image), err
}

var qemuTook = regexp.MustCompile(`Run completed in ([0-9.]+) seconds`)

// run returns the seconds that the job took. qemu-img flushes after it has stopped its clock, so writes are timed
// until its end.
func (j qemuJob) run(ctx context.Context) (seconds float64, err error) {
	argv, err := j.argv()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	out, err := output(ctx, argv...)
	if err != nil || j.load.ReadPercent == 0 {
		return time.Since(began).Seconds(), err
	}
	found := qemuTook.FindStringSubmatch(out)
	if found == nil {
		return 0, fmt.Errorf("qemu-img bench has not said how long it took: %q: %w", out, scstore.ErrInvalid)
	}
	seconds, err = strconv.ParseFloat(found[1], 64)
	return max(seconds, 0.001), err // it prints milliseconds
}

// rate runs the job, and returns its requests a second.
func (j qemuJob) rate(ctx context.Context) (float64, error) {
	seconds, err := j.run(ctx)
	return ratio(float64(j.load.Ops), seconds), err
}

func installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// needQEMU returns an error for some work if QEMU's client is not installed. Errors: ErrNotFound.
func needQEMU(work string) error {
	if installed("qemu-img") {
		return nil
	}
	return scstore.Hint(fmt.Errorf("%s: qemu-img: %w", work, scstore.ErrNotFound), "install it; Debian has it in the package qemu-utils")
}

// startLocal creates an image in dir, which QEMU opens without a server.
func startLocal(ctx context.Context, name, dir string, sizeBytes int64) (*target, error) {
	path, format := filepath.Join(dir, name), "raw"
	t := &target{Name: name, Kind: KindLocal, files: path, image: &blockdev{Driver: "file", Filename: path}}
	t.stop = func() error { return os.Remove(path) }
	if name == Qcow2Name {
		format, t.image = "qcow2", &blockdev{Driver: "qcow2", File: t.image}
	}
	t.Command = []string{"qemu-img", "create", "-f", format, path, strconv.FormatInt(sizeBytes, 10)}
	if _, err := output(ctx, t.Command...); err != nil {
		return nil, err
	}
	if name == RawName && takesDirectIO(path) {
		t.imageFlags = []string{"-t", "none", "-i", "native"}
	}
	var err error
	t.Version, err = firstLine(ctx, "qemu-img", "--version")
	return t, err
}

func takesDirectIO(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	return err == nil && f.Close() == nil
}

// startNull starts a server that stores nothing.
func startNull(ctx context.Context, runDir string, sizeBytes int64) (*target, error) {
	socket := filepath.Join(runDir, NullName+".sock")
	t := &target{Name: NullName, Kind: KindLimit, url: unixURL(socket)}
	t.Command = []string{"nbdkit", "--foreground", "--threads=16", "--unix=" + socket, "null", strconv.FormatInt(sizeBytes, 10)}
	var err error
	if t.Version, err = firstLine(ctx, "nbdkit", "--version"); err != nil {
		return nil, err
	}
	if t.proc, err = startProcess(ctx, t.Command, answers(t.url)); err != nil {
		return nil, err
	}
	t.stop = t.proc.stop
	return t, nil
}

// startForQEMU adds the targets that only QEMU's client measures, as far as their programs are installed.
func (r *run) startForQEMU(ctx context.Context, add func(*target, error) error) error {
	if !installed("qemu-img") {
		r.o.QEMU = false
		r.report.Notes = append(r.report.Notes, "qemu-img is not installed, so nothing was measured through QEMU's client.")
		return nil
	}
	r.report.Notes = append(r.report.Notes, "The rows of qemu-img are those of QEMU's own client, which a guest's disk has. "+
		"It keeps at most 16 requests to an NBD server in flight, and its scattered requests have a fixed step.")
	size := r.o.ReadSetBytes + r.o.WorkingSetBytes
	err := errors.Join(add(startLocal(ctx, Qcow2Name, r.dir, size)), add(startLocal(ctx, RawName, r.dir, size)))
	if err != nil || !installed("nbdkit") {
		return err
	}
	return add(startNull(ctx, r.runDir, r.o.ReadSetBytes))
}
