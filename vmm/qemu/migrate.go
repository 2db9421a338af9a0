package qemu

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

const (
	memoryName   = "memory.sock"   // where a process sends its memory
	incomingName = "incoming.sock" // where a process expects it
	partialName  = "partial"       // exists while a guest may run whose memory has not arrived in full

	postCopyRAM  = "postcopy-ram"
	sourcePaused = "finish-migrate" // the status of a guest that is paused while its memory is sent

	// firstPause is how long QEMU may pause the guest to send the rest of its memory. If the
	// guest changes memory faster than that, the limit grows by pauseFactor every pauseStep.
	firstPause  = 30 * time.Millisecond
	pauseFactor = 3
	pauseStep   = 2 * time.Second
	maxPause    = time.Minute
	// maxSilence is how long QEMU may neither answer nor send.
	maxSilence = time.Minute
	// secondPass is the value of dirty-sync-count when all memory was sent once.
	secondPass = 2
	// nearEnd is the time in which the rest of the memory could be sent when FirstPass returns.
	// heldBandwidth, in bytes a second, then keeps QEMU from pausing the guest before Finish.
	nearEnd       = time.Second
	heldBandwidth = 128 << 10
	// firstThrottle and maxThrottle, in percent, are QEMU's own limits for slowing a guest down. They
	// hold from Finish on: before that it may be the disks that take long.
	firstThrottle, maxThrottle = 20, 99
	// shortestPass is how long all memory takes at least, so that its end is not missed.
	shortestPass  = 2 // s
	minBandwidth  = 32 << 20
	finishPeriod  = 10 * time.Millisecond // of polling while the guest may be paused
	maxBandwidth  = 1 << 40               // the stream between the hosts has its own limits
	acceptTimeout = 10 * time.Second
	lastBytes     = time.Second // for what follows the last page of memory
	copyBytes     = 256 << 10   // read from QEMU at once
)

// arguments of commands.
type (
	uri struct {
		URI string `json:"uri"`
	}
	capability struct {
		Capability string `json:"capability"`
		State      bool   `json:"state"`
	}
	capabilities struct {
		Capabilities []capability `json:"capabilities"`
	}
)

// migration is QEMU's report on one.
type migration struct {
	Status    string
	ErrorDesc string `json:"error-desc"`
	TotalTime int64  `json:"total-time"` // ms, until it was completed
	Downtime  int64  // ms
	RAM       struct {
		Remaining, Total int64
		Passes           int64   `json:"dirty-sync-count"`
		Rate             float64 `json:"mbps"`
	}
}

// expect makes a new process wait for the memory of another one.
func (m *machine) expect(ctx context.Context, postCopy bool) error {
	late := capabilities{[]capability{{"late-block-activate", true}}} // this host does not own the disks yet
	if err := m.command(ctx, "migrate-set-capabilities", late, nil); err != nil {
		return err
	}
	if postCopy {
		if err := m.command(ctx, "migrate-set-capabilities", capabilities{[]capability{{postCopyRAM, true}}}, nil); err != nil {
			return scstore.Hint(fmt.Errorf("this host can't receive memory while the guest runs: %w", err),
				"run scstore vm migrate without --post-copy, or allow userfaultfd on the destination: sysctl vm.unprivileged_userfaultfd=1")
		}
	}
	return m.command(ctx, "migrate-incoming", uri{"unix:" + incomingName}, nil)
}

// ReceiveMemory passes memory to a process that expects it.
func (h *Hypervisor) ReceiveMemory(ctx context.Context, id meta.VMID, from io.Reader, asks io.Writer, held func() error) error {
	m := h.machine(id)
	defer m.receives.Store(false)
	conn, err := m.dial(incomingName)
	if err != nil {
		return fmt.Errorf("pass the memory to QEMU: %w", err)
	}
	defer conn.Close()
	passed, asked := make(chan error, 1), make(chan error, 1)
	go func() { // ends with the stream, or with the connection
		_, err := io.Copy(conn, from)
		passed <- errors.Join(err, conn.CloseWrite())
	}()
	go func() { // as above
		_, err := io.Copy(asks, conn)
		asked <- err
	}()
	if err = m.awaitHeld(ctx); err == nil {
		err = held()
	}
	if err != nil {
		return err
	}
	// QEMU closes the connection when it has everything.
	if err = <-passed; err == nil {
		err = <-asked
	}
	if err != nil {
		return fmt.Errorf("pass the memory to QEMU: %w", err)
	}
	return m.dir.Remove(partialName)
}

// awaitHeld waits until a guest whose memory arrives can continue.
func (m *machine) awaitHeld(ctx context.Context) error {
	again := time.NewTicker(finishPeriod)
	defer again.Stop()
	for {
		var status struct{ Status string }
		err := m.command(ctx, "query-status", nil, &status)
		switch alive, gone := m.alive(); {
		case gone != nil || !alive:
			return errors.Join(fmt.Errorf("QEMU does not take the memory: %s: %w", m.lastWords("it ended"), scstore.ErrInvalid), gone)
		case err == nil && status.Status != "inmigrate":
			return nil
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

const memoryLost = "the connection was lost before all of its memory had arrived"

// partial reports whether a process runs, or waits, without a part of its memory.
func (m *machine) partial() bool {
	_, err := os.Stat(m.dir.Path(partialName))
	return err == nil
}

// lostMemory reports whether post-copy has failed: then a part of the memory is at each end, and
// neither of them can continue.
func (m *machine) lostMemory(ctx context.Context, status string) bool {
	if !m.partial() && status != sourcePaused {
		return false
	}
	var report migration
	err := m.command(ctx, "query-migrate", nil, &report)
	return err == nil && (report.Status == "postcopy-paused" || report.Status == "postcopy-recover")
}

// Continue lets a guest run that a migration holds.
func (h *Hypervisor) Continue(ctx context.Context, id meta.VMID) error {
	m := h.machine(id)
	var status struct{ Status string }
	if err := m.command(ctx, "query-status", nil, &status); err != nil {
		return err
	}
	if s := m.follows.Swap(nil); s != nil && status.Status == sourcePaused { // all memory is still here
		if err := s.toNobody(ctx); err != nil {
			return err
		}
	}
	defer h.setClock(m)
	return m.command(ctx, "cont", nil, nil)
}

// sending is the memory of a process on its way.
type sending struct {
	m      *machine
	conn   net.Conn
	copied chan error // has one value once everything was passed on
	limit  int64      // bytes a second while the guest runs

	switched atomic.Bool // the guest is paused, or runs at the other host, and memory follows
	begun    time.Time
	flowed   atomic.Int64 // when QEMU last sent something, in ns after begun
	pausedAt time.Time    // when the guest was paused; zero before

	once bool // see once.go
	hold latch
}

// SendMemory begins to send the memory of a process while the guest runs.
func (h *Hypervisor) SendMemory(ctx context.Context, id meta.VMID, to io.Writer, bytesPerSecond int64, postCopy bool) (vmm.Sending, error) {
	if bytesPerSecond == 0 {
		bytesPerSecond = maxBandwidth
	}
	bytesPerSecond = max(bytesPerSecond, heldBandwidth) // QEMU takes very low values for no limit
	m := h.machine(id)
	l, err := m.listen(memoryName)
	if err != nil {
		return nil, fmt.Errorf("take the memory from QEMU: %w", err)
	}
	defer l.Close()
	s := &sending{m: m, copied: make(chan error, 1), limit: bytesPerSecond}
	goOn, err := s.start(ctx, postCopy)
	if err == nil {
		err = l.SetDeadline(time.Now().Add(acceptTimeout))
	}
	if err == nil {
		s.conn, err = l.Accept()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("take the memory from QEMU: %w", err), goOn())
	}
	go func() { // ends with the connection, which Finish or Cancel close
		_, err := io.CopyBuffer(to, struct{ io.Reader }{s}, make([]byte, copyBytes)) // conn would use a smaller buffer
		if s.switched.Load() {                                                       // QEMU could not continue the guest if the connection broke
			_, _ = io.Copy(io.Discard, s.conn)
		}
		_ = s.conn.Close() // QEMU stops if the other host has
		s.copied <- err
	}()
	if err = s.underWay(ctx); err == nil {
		err = goOn()
	}
	if err != nil {
		s.Cancel(context.WithoutCancel(ctx))
		return nil, errors.Join(err, goOn())
	}
	return s, nil
}

// start begins a migration. Then goOn must be called, also after an error, and may be repeated.
func (s *sending) start(ctx context.Context, postCopy bool) (goOn func() error, err error) {
	goOn = func() error { return nil }
	if s.once, err = s.m.sendsOnce(ctx); err == nil && s.once {
		goOn, err = s.m.pause(ctx)
	}
	limit := int64(1) // ms; QEMU looks for changed pages when the rest could be sent in that time
	if s.once {
		limit = 0
	}
	s.begun = time.Now()
	for _, c := range []struct {
		name string
		args any
	}{
		{"migrate-set-capabilities", capabilities{[]capability{{"auto-converge", !s.once}, {"pause-before-switchover", s.once}, {postCopyRAM, postCopy}}}},
		{"migrate-set-parameters", throttle(1, 1)},
		{"migrate-set-parameters", map[string]int64{"downtime-limit": limit, "max-bandwidth": min(minBandwidth, s.limit)}},
		{"migrate", uri{"unix:" + memoryName}},
	} {
		if err == nil {
			err = s.m.command(ctx, c.name, c.args, nil)
		}
	}
	return goOn, err
}

// throttle returns parameters that limit by how much QEMU slows a guest down that changes its memory
// faster than it is sent, in percent.
func throttle(first, most int64) map[string]int64 {
	return map[string]int64{"cpu-throttle-initial": first, "max-cpu-throttle": most}
}

// underWay returns when QEMU has prepared the migration.
func (s *sending) underWay(ctx context.Context) error {
	return s.follow(ctx, func(m migration) (bool, error) { return m.Status != "" && m.Status != "setup", nil })
}

// Read reads what QEMU sends, for the other host.
func (s *sending) Read(p []byte) (int, error) {
	s.hold.wait()
	n, err := s.conn.Read(p)
	s.flowed.Store(int64(time.Since(s.begun)))
	return n, err
}

// command runs a command of the monitor, which must have the same effect if it is repeated. QEMU does
// not answer while it sends the last memory, for as long as that pauses the guest. So it is asked again
// while its process lives and sends.
func (s *sending) command(ctx context.Context, name string, args, result any) error {
	for {
		err := s.m.command(ctx, name, args, result)
		if !errors.Is(err, scstore.ErrUnreachable) || ctx.Err() != nil {
			return err
		}
		if alive, gone := s.m.alive(); gone != nil || !alive {
			return errors.Join(fmt.Errorf("the VM's process has ended: %s: %w", s.m.lastWords("it was killed"), scstore.ErrInvalid), gone)
		}
		if silent := time.Since(s.begun) - time.Duration(s.flowed.Load()); silent > maxSilence {
			return fmt.Errorf("QEMU has sent nothing for %v: %w", silent.Round(time.Second), err)
		}
		select {
		case <-time.After(finishPeriod):
		case <-ctx.Done():
		}
	}
}

// look reads the state of the migration. Errors: the reason if it has failed.
func (s *sending) look(ctx context.Context) (m migration, err error) {
	err = s.command(ctx, "query-migrate", nil, &m)
	switch {
	case err != nil || m.Status != "completed":
	case m.TotalTime == 0:
		m.Status = "device" // its last times follow in a moment
	case s.pausedAt.IsZero():
		s.pausedAt = s.begun.Add(time.Duration(m.TotalTime-m.Downtime) * time.Millisecond)
	}
	if err == nil && (m.Status == "failed" || m.Status == "cancelled" || m.Status == "cancelling") {
		err = fmt.Errorf("QEMU stopped sending the memory: %s %s: %w", m.Status, m.ErrorDesc, scstore.ErrUnreachable)
	}
	return m, err
}

// follow polls the migration until done returns true.
func (s *sending) follow(ctx context.Context, done func(migration) (bool, error)) error {
	again := time.NewTicker(finishPeriod)
	defer again.Stop()
	for {
		m, err := s.look(ctx)
		ended := false
		if err == nil {
			ended, err = done(m)
		}
		if err != nil || ended {
			return err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// FirstPass waits until all memory was sent once and little is left. If the guest changes its
// memory faster than the network carries it, there is a second pass, and the pause will be longer.
func (s *sending) FirstPass(ctx context.Context, progress func(done, total int64)) error {
	faster := false
	return s.follow(ctx, func(m migration) (bool, error) {
		progress(m.RAM.Total-m.RAM.Remaining, m.RAM.Total)
		left := time.Duration(float64(m.RAM.Remaining*8) / max(m.RAM.Rate, 1) * float64(time.Microsecond))
		switch {
		case m.Status == "completed", m.Status == allSent: // already, and the guest is paused
			return true, nil
		case s.once && m.RAM.Remaining <= lastMemory:
			err := s.set(ctx, "max-bandwidth", stillBandwidth)
			s.hold.shut() // QEMU may not answer any more
			return true, err
		case s.once && left < nearEnd: // not too fast to stop in time
			return false, s.set(ctx, "max-bandwidth", min(slowdown*m.RAM.Remaining, s.limit))
		case m.RAM.Passes > secondPass, m.RAM.Passes == secondPass && left < nearEnd:
			return true, s.set(ctx, "max-bandwidth", heldBandwidth)
		case !faster && m.RAM.Total/shortestPass > minBandwidth:
			faster = true
			return false, s.set(ctx, "max-bandwidth", min(m.RAM.Total/shortestPass, s.limit))
		}
		return false, nil
	})
}

// set sets a parameter of the migration.
func (s *sending) set(ctx context.Context, parameter string, value int64) error {
	return s.command(ctx, "migrate-set-parameters", map[string]int64{parameter: value}, nil)
}

// Finish pauses the guest once little is left, and sends that.
func (s *sending) Finish(ctx context.Context) (pausedAt time.Time, err error) {
	s.hold.open()
	if s.once {
		err = s.stopGuest(ctx)
	} else {
		err = s.command(ctx, "migrate-set-parameters", throttle(firstThrottle, maxThrottle), nil)
	}
	if err == nil {
		err = s.set(ctx, "max-bandwidth", s.limit)
	}
	if err != nil {
		return s.pausedAt, err
	}
	limit, grows := time.Duration(0), time.Now()
	err = s.follow(ctx, func(m migration) (bool, error) {
		if m.Status == "completed" {
			return true, nil
		}
		s.goPast(ctx, m)
		if s.once || time.Now().Before(grows) || limit >= maxPause {
			return false, nil
		}
		limit, grows = max(firstPause, limit*pauseFactor), time.Now().Add(pauseStep)
		return false, s.set(ctx, "downtime-limit", limit.Milliseconds())
	})
	if err != nil {
		return s.pausedAt, err
	}
	select {
	case err := <-s.copied:
		return s.pausedAt, err
	case <-ctx.Done():
		return s.pausedAt, context.Cause(ctx)
	}
}

// Switch pauses the guest and sends its state. The rest of the memory follows.
func (s *sending) Switch(ctx context.Context) (pausedAt time.Time, err error) {
	s.hold.open()
	if err := s.set(ctx, "max-postcopy-bandwidth", s.limit); err != nil {
		return pausedAt, err
	}
	s.switched.Store(true)
	s.m.follows.Store(s)
	pausedAt = time.Now()
	if err := s.m.command(ctx, "migrate-start-postcopy", nil, nil); err != nil {
		return pausedAt, err
	}
	return pausedAt, s.follow(ctx, func(m migration) (bool, error) {
		s.goPast(ctx, m)
		return m.Status == "postcopy-active" || m.Status == "completed", nil
	})
}

// Write passes on what the other process asks for.
func (s *sending) Write(p []byte) (int, error) { return s.conn.Write(p) }

// returnPathEnds is the message by which the receiving QEMU ends a migration: type 1 (SHUT), 4 bytes
// long, no error. See "Return path" in QEMU's docs/devel/migration.rst.
var returnPathEnds = []byte{0, 1, 0, 4, 0, 0, 0, 0}

// toNobody ends a migration whose guest did not switch. QEMU 7.2 can't cancel one that has sent all
// memory: it waits for the other process. So the rest is sent, and discarded (SendMemory), and the
// answer comes from here. An answer before the end would count as a lost connection.
func (s *sending) toNobody(ctx context.Context) error {
	if err := s.set(ctx, "max-postcopy-bandwidth", maxBandwidth); err != nil {
		return err
	}
	moved := time.Now()
	err := s.follow(ctx, func(m migration) (bool, error) {
		if m.RAM.Remaining > 0 {
			moved = time.Now()
		}
		return time.Since(moved) > lastBytes, nil
	})
	if err == nil {
		_, err = s.conn.Write(returnPathEnds)
	}
	if err != nil {
		return fmt.Errorf("end the migration for the other host: %w", err)
	}
	return s.Rest(ctx)
}

// Rest waits until all memory was sent.
func (s *sending) Rest(ctx context.Context) error {
	return s.follow(ctx, func(m migration) (bool, error) {
		if m.Status == "postcopy-paused" {
			return false, fmt.Errorf("the other host does not take the rest of the memory: %w", scstore.ErrUnreachable)
		}
		return m.Status == "completed", nil
	})
}

// Cancel stops sending. A guest that is not paused yet runs on. After Switch, only Continue and Kill
// end it: by then the log decides where the guest is.
func (s *sending) Cancel(ctx context.Context) {
	s.hold.open()
	if s.switched.Load() {
		return
	}
	_ = s.m.command(ctx, "migrate_cancel", nil, nil) // it may have ended
	_ = s.conn.Close()                               // as above
}

// Pause stops a guest. QEMU stops its processors first, and answers when their requests have ended.
func (h *Hypervisor) Pause(ctx context.Context, id meta.VMID) error {
	return h.machine(id).command(ctx, "stop", nil, nil)
}
