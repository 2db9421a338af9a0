package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/internal/storage/guests"
)

const (
	// idleInterval is the time between two checks for guests that have lost a connection.
	idleInterval = 5 * time.Second
	// resumePause lets QEMU connect before its guest is resumed once more.
	resumePause = 100 * time.Millisecond
	// afterReconnect is how long a guest is still watched when it has its connections back.
	afterReconnect = 30 * time.Second
	// afterFull is how long all guests are watched after the disk was full. One that is resumed too early waits and pauses again.
	afterFull = time.Minute
	// maxResumes limits the domains that are handled at the same time.
	maxResumes = 8
	// virshTimeout limits one command. libvirt makes a resume wait for a running migration.
	virshTimeout = 10 * time.Second
)

// Resumer continues the guests that were paused because they had lost their connections to this host, or had found no space.
//
// libvirt before 9.2 cannot give QEMU a reconnect delay, so a request fails at once while scstore restarts. With
// error_policy='stop' QEMU keeps that request and pauses the guest. Each resume repeats it, and the first one only makes
// QEMU connect.
//
// An idle disk would stay without a connection until the flush at the end of a migration, which would then fail. QEMU also
// flushes when it pauses, so such a guest is paused and resumed until it has connected.
type Resumer struct {
	Guests *guests.Registry
	Full   func() bool // reports whether guests' writes wait for space
	Logger *slog.Logger
}

// Serve runs until ctx ends.
func (r Resumer) Serve(ctx context.Context) {
	var wasFull time.Time
	for rounds := 0; ctx.Err() == nil; {
		if r.Full() {
			wasFull = time.Now()
		}
		pause := idleInterval
		if rounds++; r.round(ctx, time.Since(wasFull) < afterFull) {
			pause = min(time.Duration(rounds)*resumePause, idleInterval)
		} else {
			rounds = 0
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// round looks after the domains that lack a connection or space, or did so lately, and reports whether there are any. It leaves
// alone a guest that has lost a disk to another host, because its memory no longer matches that disk.
func (r Resumer) round(ctx context.Context, lackedSpace bool) (busy bool) {
	list := processes(r.Guests.Find(func(u guests.Use) bool {
		return !u.Displaced && (u.Connections == 0 || time.Since(u.Reconnected) < afterReconnect || lackedSpace && u.Writes())
	}))
	cutOff := processes(r.Guests.Find(func(u guests.Use) bool { return u.Connections == 0 && u.Writes() })) // QEMU flushes no other disk
	displaced := processes(r.Guests.Find(func(u guests.Use) bool { return u.Displaced && u.Writes() }))
	var all errgroup.Group
	all.SetLimit(maxResumes)
	for _, p := range list {
		if !slices.Contains(displaced, p) {
			busy = true
			all.Go(func() error { return r.resume(ctx, p, slices.Contains(cutOff, p)) })
		}
	}
	if err := all.Wait(); err != nil && ctx.Err() == nil {
		r.Logger.Warn("cannot resume a guest of libvirt yet", "err", err)
	}
	return busy
}

func (r Resumer) resume(ctx context.Context, p guests.Process, cutOff bool) error {
	state, err := virsh(ctx, p, "domstate", "--reason", p.UUID)
	switch {
	case strings.HasPrefix(state, "paused (I/O error)"), strings.HasPrefix(state, "paused (unknown)") && hasDiskError(ctx, p):
		r.Logger.Info("resuming a guest of libvirt that has waited for its disks", "domain", p.Domain)
		_, err = virsh(ctx, p, "resume", p.UUID)
	case strings.HasPrefix(state, "running") && cutOff:
		// A guest that is paused during a migration would arrive paused.
		if state, err = virsh(ctx, p, "domjobinfo", p.UUID); slices.Equal(strings.Fields(state), []string{"Job", "type:", "None"}) {
			// One process does both, and outlives this one.
			_, err = virsh(context.WithoutCancel(ctx), p, "--quiet", fmt.Sprintf("suspend %[1]s; resume %[1]s", p.UUID))
		}
	}
	return err
}

// hasDiskError reports whether a disk has paused a domain. QEMU 10 delays the event for an error that closely follows
// another, and libvirt then knows no reason for the pause.
func hasDiskError(ctx context.Context, p guests.Process) bool {
	said, err := virsh(ctx, p, "domblkerror", p.UUID)
	return err == nil && strings.Contains(said, ": ")
}

// domains returns the domains that use disks of this host.
func domains(all *guests.Registry) []guests.Process {
	return processes(all.Find(func(guests.Use) bool { return true }))
}

// processes returns the domains among some uses, each once.
func processes(uses []guests.Use) (list []guests.Process) {
	for _, u := range uses {
		if u.Domain != "" {
			list = append(list, u.Process)
		}
	}
	slices.SortFunc(list, func(a, b guests.Process) int { return cmp.Compare(a.PID, b.PID) })
	return slices.Compact(list)
}

// virsh runs a command at the daemon of a domain, and returns its output.
func virsh(ctx context.Context, p guests.Process, args ...string) (string, error) {
	uri := "qemu:///system"
	for _, name := range []string{"libvirt-sock", "virtqemud-sock"} {
		path := p.Root() + "/run/libvirt/" + name
		if _, err := os.Stat(path); err == nil {
			uri = "qemu+unix:///system?socket=" + path
		}
	}
	ctx, cancel := context.WithTimeout(ctx, virshTimeout)
	defer cancel()
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "virsh", append([]string{"--connect", uri}, args...)...)
	cmd.Env, cmd.Stderr, cmd.WaitDelay = append(os.Environ(), "LC_ALL=C"), &said, time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("virsh %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(said.Bytes()))
	}
	return string(out), nil
}
