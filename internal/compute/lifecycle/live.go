package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica"
	"scstore/vmm"
)

// A live migration has these steps:
//
//  1. The target checks its memory and its hypervisor, and the record says that the VM migrates.
//  2. The target starts a process that waits for memory. Its disks are connected, and their requests wait.
//  3. The memory is sent while the guest runs, until all of it was sent once.
//  4. The hand-off of the disks is intended, the target fetches their maps, and the source commits.
//  5. The guest is paused, and the rest of its memory arrives at the target.
//  6. One log entry hands over the disks, and with them the VM.
//  7. Each host acts on that entry: the target lets the guest run, and the source kills its process.
//
// If anything fails before step 6, the guest continues at the source. This command never decides where
// the guest runs: the log does (package vmm).
//
// With post-copy, step 5 sends only the guest's state, and the streams stay open until the rest of the
// memory has followed the guest. The source's process keeps all memory, so before step 6 this
// changes nothing. After step 6 a part of the memory is at each end, and a stream that breaks ends the
// guest: it is reported as failed, and can start from its disks.

// doubtLimit is how long a VM keeps its memory for the target while the log decides nothing.
const doubtLimit = 24 * time.Hour

// live moves a running VM.
func (m *migration) live(ctx context.Context) error {
	m.enter(ctx, "prepare")
	if _, err := m.want(ctx, m.vm, meta.VMMigrating); err != nil {
		return err
	}
	failpoint.Hit("vm:intended")
	out, err := m.open(ctx)
	if err != nil {
		return m.runHere(ctx, err)
	}
	defer out.cancel()
	failpoint.Hit("vm:waits") // the target's process
	m.enter(ctx, "memory")
	endWaiver := m.WaiveLimits(&m.vm.VM) // the hypervisor may pause the guest for a moment
	sent, err := m.Hypervisor.SendMemory(ctx, m.vm.ID, out.pages, m.req.BytesPerSecond, m.req.PostCopy)
	endWaiver()
	if err != nil {
		return m.runHere(ctx, err)
	}
	go out.listen(sent) // ends with the streams; QEMU may wait for what it passes on
	var paused time.Time
	if err = sent.FirstPass(ctx, m.progress); err == nil {
		failpoint.Hit("vm:sent") // all memory, once
		if m.req.PostCopy {
			job.NoReturn(ctx)
			ctx = retry.Anew(ctx) // memory follows the guest, whether the client waits or not
		}
		paused, err = m.handOver(ctx, sent, out)
	}
	if err != nil && !paused.IsZero() && m.req.PostCopy && m.hasMoved(ctx) {
		err = nil // its memory has to follow
	}
	if err != nil {
		sent.Cancel(context.WithoutCancel(ctx))
		return m.runHere(ctx, err)
	}
	err = m.await(ctx, m.vm.ID, startLimit, "the guest to continue", func(now record) (bool, error) {
		if now.Run != m.vm.Run || now.Report.State == meta.VMFailed {
			return false, fmt.Errorf("it is at %s now, and has failed there: %w", m.report.To, failure(now.Report))
		}
		return now.Report.Disk == m.to || now.Report.State == meta.VMStopped, nil // it may have shut itself down meanwhile
	})
	m.report.PauseMs = api.Milliseconds(out.continued().Sub(paused))
	if m.req.PostCopy {
		m.enter(ctx, "memory that follows")
		err = errors.Join(err, follow(context.WithoutCancel(ctx), sent, out))
	}
	return err
}

// handOver pauses the guest and hands over the disks. It returns when the guest was paused, if it was.
func (m *migration) handOver(ctx context.Context, sent vmm.Sending, out *outlet) (paused time.Time, err error) {
	m.enter(ctx, "disks")
	moved, err := m.Replicas.MoveTogether(ctx, m.vm.Volumes(), m.to, replica.MoveOptions{Ready: func(handOff context.Context) (err error) {
		if err := m.Placer.Confirm(handOff, m.to); err != nil {
			return err
		}
		m.enter(ctx, "rest of memory")
		defer m.WaiveLimits(&m.vm.VM)()
		if m.req.PostCopy {
			paused, err = sent.Switch(handOff)
		} else if paused, err = sent.Finish(handOff); err == nil {
			err = out.complete()
		}
		if err == nil {
			err = <-out.confirmed
		}
		failpoint.Hit("vm:held") // the guest is complete at the target, and paused at both ends
		m.enter(ctx, "hand-off")
		return err
	}}, nil)
	m.report.MissingBytes, m.report.Unconfirmed = moved.MissingBytes, !moved.Confirmed
	return paused, err
}

// hasMoved waits until the log has decided a hand-off whose command has failed, and reports whether
// the VM is at the target.
func (m *migration) hasMoved(ctx context.Context) (moved bool) {
	err := m.await(retry.Anew(ctx), m.vm.ID, doubtLimit, "the log to decide where the guest is", func(now record) (bool, error) {
		moved = now.Disk == m.to
		return moved || !now.Moving, nil
	})
	return moved && err == nil
}

// follow returns when the rest of a guest's memory has arrived, or the stream to the target broke.
func follow(ctx context.Context, sent vmm.Sending, out *outlet) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rest := make(chan error, 1)
	go func() { rest <- sent.Rest(ctx) }() // ends with ctx
	var err error
	select {
	case err = <-rest:
		if err == nil {
			err = out.complete()
		}
		if err == nil {
			err = <-out.confirmed
		}
	case err = <-out.confirmed:
	}
	if err != nil {
		return scstore.Hint(fmt.Errorf("the guest is lost: a part of its memory did not arrive: %w", err), "boot the VM with scstore vm start; its disks have all the writes that the guest flushed")
	}
	return nil
}
