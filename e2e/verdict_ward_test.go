package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/nbd"
)

// ward is a volume, or a stopped VM with two disks, and the client that writes it.
type ward struct {
	*stateLog
	number    uint64
	name      string
	disks     []string
	mounted   bool // the client writes it as a file of its owner's mount
	inherits  bool
	placement api.Placement

	host    string    // its owner, as far as the client knows
	takenAt time.Time // of the last takeover that was compared with the state log
	// steady says that its promise has held, and that only commands have happened since, which have to keep it.
	steady   bool
	torn     bool   // a loss has left its disks from different moments, which its state log has then taken over
	snapshot string // the latest one; empty: none
	shot     picture

	stop  context.CancelFunc // nil: no client writes
	ended chan struct{}
}

func (v *ward) isVM() bool { return len(v.disks) > 1 }

// hostOf returns the host of a SITE/HOST.
func hostOf(place string) string { return place[strings.Index(place, "/")+1:] }

// sight is what a client finds at the owner of a ward.
type sight struct {
	api.Where
	picture picture
	disks   []*nbd.Client
	close   func()
}

// takeover returns the report of a takeover that is newer than some time, or nil.
func (s *sight) takeover(after time.Time) *api.Takeover {
	if p := s.Protection; p != nil && p.Takeover != nil && p.Takeover.TakenAt.After(after) {
		return p.Takeover
	}
	return nil
}

// where asks a host about a ward.
func (w *trial) where(ctx context.Context, host string, v *ward) (api.Where, error) {
	got, err := w.clients[host].Get(ctx, api.KindVolume, v.disks[0])
	if err != nil || got.Where == nil {
		return api.Where{}, fmt.Errorf("ask %s where %s is: %w", host, v.name, errors.Join(err, scstore.ErrAbsent))
	}
	return *got.Where, nil
}

// find waits until one of the hosts that are up serves a ward for writing, and reads it there. The caller closes the
// sight.
func (w *trial) find(v *ward, mounted bool) (s sight, err error) {
	return s, w.until("a host serves "+v.name, func(ctx context.Context) error {
		told, err := w.where(ctx, w.up()[0], v)
		if err != nil {
			return err
		}
		if !w.isUp(told.Owner) {
			return fmt.Errorf("its owner is %q, and %+v: %w", told.Owner, told.IfLost, scstore.ErrUnreachable)
		}
		if s, err = w.open(ctx, told.Owner, v, "", mounted); err != nil {
			return err
		}
		s.Where, err = w.where(ctx, told.Owner, v)
		for _, disk := range s.disks {
			if err == nil && (disk.ReadOnly() || s.Fence != told.Fence || s.Owner != told.Owner) {
				err = fmt.Errorf("host %s does not write it: %w", told.Owner, scstore.ErrReadOnly)
			}
		}
		if err != nil {
			s.close()
		}
		return err
	})
}

// open connects to the disks of a ward or to a snapshot of them, and reads them.
func (w *trial) open(ctx context.Context, host string, v *ward, suffix string, mounted bool) (sight, error) {
	var s sight
	var ends []func()
	s.close = func() {
		for _, disk := range s.disks {
			_ = disk.Close() // the state log knows what was acknowledged
		}
		for _, end := range ends {
			end()
		}
	}
	for _, name := range v.disks {
		url := nbd.Address{Network: "unix", Addr: filepath.Join(w.sites.Folder(host), "nbd.sock"), Export: name + suffix}.String()
		if mounted {
			relay, end, err := w.relay(ctx, filepath.Join(w.mounts[host], name))
			if err != nil {
				return s, err
			}
			url, ends = relay, append(ends, end)
		}
		disk, err := nbd.Dial(ctx, url, nbd.DialOptions{})
		if err != nil {
			s.close()
			return s, err
		}
		s.disks = append(s.disks, disk)
	}
	var err error
	if s.picture, err = readPicture(ctx, s.disks); err != nil {
		s.close()
	}
	return s, err
}

// relay starts a program that turns the requests of one NBD client into writes and fsyncs of a file. This process must
// not open the file itself: each child that it starts would wait for a frozen host to close it.
func (w *trial) relay(ctx context.Context, file string) (url string, end func(), err error) {
	socket := filepath.Join(w.dir, fmt.Sprint("relay", w.relays.Add(1)))
	cmd := exec.Command("qemu-nbd", "--format=raw", "--cache=none", "--persistent", "--socket", socket, file)
	var said strings.Builder
	cmd.Stderr = &said
	if err := e2e.StartChild(cmd); err != nil {
		return "", nil, err
	}
	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); close(exited) }()     // it is killed
	end = func() { _ = cmd.Process.Kill(); <-exited } // it may have ended
	for url = (nbd.Address{Network: "unix", Addr: socket}).String(); ; {
		if probe, err := nbd.Dial(ctx, url, nbd.DialOptions{}); err == nil {
			return url, end, probe.Close()
		}
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-exited:
		case <-ctx.Done():
		}
		end()
		return "", nil, fmt.Errorf("open %s: %s: %w", file, said.String(), scstore.ErrBusy)
	}
}

// rest ends the client of a ward after its present request, so that none is in flight afterwards.
func (w *trial) rest(v *ward) error {
	if v.stop == nil {
		return nil
	}
	v.stop()
	v.stop = nil
	select {
	case <-v.ended:
		return nil
	case <-time.After(sitesPatience):
		return fmt.Errorf("a request for %s at %s gets no answer: %w", v.name, v.host, scstore.ErrBusy)
	}
}

// writing reports whether the client of a ward is at work.
func (v *ward) writing() bool {
	select {
	case <-v.ended:
		return false
	default:
		return v.stop != nil
	}
}

// inspect compares a ward with its state log while no loss is inflicted. Nothing may be missing, unless a host has taken it
// over meanwhile, and has reported that. With write, a client then writes it until its connection ends.
func (w *trial) inspect(v *ward, write bool) error {
	if err := w.rest(v); err != nil {
		return err
	}
	s, err := w.find(v, v.mounted && write)
	if err != nil {
		return err
	}
	claim := api.Verdict{Loss: api.LossNothing, Text: "no host has taken it over"}
	if r := s.takeover(v.takenAt); r != nil {
		w.note("%s was taken over from %s by %s: %s", v.name, r.From, r.To, r.Loss())
		w.tally.add("takeovers besides the losses")
		if claim = reported(r); hostOf(r.From) != v.host { // the report of an earlier one is gone
			claim = api.Verdict{Loss: api.LossRecent, Torn: true, Text: "it was taken over twice"}
		}
		if v.takenAt, v.steady = r.TakenAt, false; claim.Loss != api.LossUnflushed {
			v.snapshot = ""
		}
	}
	w.hold(v, claim, s.picture, time.Now())
	v.goOnFrom(s.picture)
	if v.host = s.Owner; !write {
		s.close()
		return nil
	}
	ctx, stop := context.WithCancel(w.ctx)
	ended, dice := make(chan struct{}), rand.New(rand.NewPCG(w.plan.Seed, v.number<<32|w.stage))
	v.stop, v.ended = stop, ended
	w.writers.Go(func() {
		defer close(ended)
		defer s.close()
		for ctx.Err() == nil && v.burst(w.ctx, s.disks, dice) == nil {
			time.Sleep(time.Duration(dice.IntN(500)) * time.Millisecond)
		}
	})
	return nil
}

// burst makes some writes, each after the last one was acknowledged and to the next disk, and perhaps a flush.
func (v *ward) burst(ctx context.Context, disks []*nbd.Client, dice *rand.Rand) error {
	for i := range (1 + dice.IntN(2)) * len(disks) {
		if err := v.write(ctx, i%len(disks), dice.IntN(ledgerBlocks), disks[i%len(disks)]); err != nil {
			return err
		}
	}
	if d := dice.IntN(2 * len(disks)); d < len(disks) {
		if err := disks[d].Flush(ctx); err != nil {
			return err
		}
		v.flushed(d)
	}
	return nil
}

// hold compares what a ward has with what was said about the changes that had been acknowledged by some time.
func (w *trial) hold(v *ward, said api.Verdict, got picture, by time.Time) {
	short := v.lacks(got, by)
	v.torn = v.torn || short.torn
	for _, kind := range short.against(said) {
		w.broken(kind, "%s: %v; it was said: %s", v.name, short, said.Text)
	}
}
