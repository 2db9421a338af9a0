package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of leases.
const (
	// MaxLapses is the maximum of leases in one Expire.
	MaxLapses = 1024

	// noteEvery is how often the leader records in the state how much of a long lease
	// has passed, so that its successor does not measure all of it again.
	noteEvery = 10 * time.Minute
)

// Expire ends leases whose time has passed or that somebody revokes, and records the remaining time of others.
// An intent that ends is decided as dropped. A lease that was renewed meanwhile, or that
// no longer exists, is ignored. Result.Number counts the leases that ended.
type Expire struct {
	Lapses []Lapse
}

func (o Expire) validate() error {
	if len(o.Lapses) == 0 || len(o.Lapses) > MaxLapses {
		return fmt.Errorf("%d leases, want 1 to %d: %w", len(o.Lapses), MaxLapses, scstore.ErrInvalid)
	}
	for _, l := range o.Lapses {
		if err := validateLapse(l); err != nil {
			return err
		}
	}
	return nil
}

func validateLapse(l Lapse) error {
	bare := Lease{Kind: l.Kind, Renewal: l.Renewal}
	switch l.Kind {
	case LeaseToken:
		bare.Token = l.Token
	case LeaseMove:
		bare.Move = l.Move
	case LeasePin:
		bare.Volume, bare.Pin = l.Volume, l.Pin
	case LeaseOrphan:
		bare.Volume = l.Volume
	case LeaseRest, LeaseMaintenance:
	default:
		return fmt.Errorf("lease of kind %d: %w", l.Kind, scstore.ErrInvalid)
	}
	if bare != l.Lease || l.Renewal == 0 || l.Renewal > subject.MaxCounter || l.LeftMs < 0 || l.LeftMs > MaxLeaseMs {
		return fmt.Errorf("malformed lease of kind %d: %w", l.Kind, scstore.ErrInvalid)
	}
	return nil
}

func (o Expire) apply(s *State) Result {
	result := Result{Code: CodeOK}
	lessors := s.lessors()
	for _, l := range o.Lapses {
		for _, lessor := range lessors {
			if ended, each := lessor.Lapse(l); ended {
				result.Number++
				result.Each = append(result.Each, each...)
			}
		}
	}
	return result
}

// lessors returns the subjects with leases.
func (s *State) lessors() (list []subject.Lessor) {
	for _, part := range s.parts {
		if lessor, ok := part.(subject.Lessor); ok {
			list = append(list, lessor)
		}
	}
	return list
}

// LeaseTimer measures a group's leases for its leader. The zero value is ready. It reads no
// clock: its user passes the time of a clock that never goes back.
type LeaseTimer struct {
	term uint64
	runs map[Lease]*leaseRun
}

type leaseRun struct {
	ends  time.Duration // on the user's clock
	noted time.Duration // when the remaining time was last recorded in the state
}

// Due returns what the leader should propose now: the end of leases whose time has passed,
// and the remaining time of long ones; at most MaxLapses. term is the term in which this
// host leads; a new term measures all leases anew.
func (t *LeaseTimer) Due(s *State, term uint64, now time.Duration) []Lapse {
	if t.term != term {
		t.term, t.runs = term, nil
	}
	var due []Lapse
	runs := make(map[Lease]*leaseRun, len(t.runs))
	measure := func(l Lease, ms int64) {
		run := t.runs[l]
		if run == nil {
			run = &leaseRun{ends: now + time.Duration(ms)*time.Millisecond, noted: now}
		}
		runs[l] = run
		if now >= run.ends || now-run.noted >= noteEvery {
			due = append(due, Lapse{Lease: l, LeftMs: max(0, run.ends-now).Milliseconds()})
		}
	}
	for _, lessor := range s.lessors() {
		lessor.Leases(measure)
	}
	t.runs = runs
	slices.SortFunc(due, compareLapses)
	due = due[:min(len(due), MaxLapses)]
	for _, l := range due {
		runs[l.Lease].noted = now
	}
	return due
}

func compareLapses(a, b Lapse) int {
	return cmp.Or(cmp.Compare(a.LeftMs, b.LeftMs), cmp.Compare(a.Kind, b.Kind), bytes.Compare(a.Token[:], b.Token[:]),
		bytes.Compare(a.Move[:], b.Move[:]), bytes.Compare(a.Volume[:], b.Volume[:]), bytes.Compare(a.Pin[:], b.Pin[:]), cmp.Compare(a.Renewal, b.Renewal))
}

func (o Expire) wire(c *subject.Codec) Op {
	subject.List(c, &o.Lapses, MaxLapses, wireLapse)
	return o
}

func wireLapse(c *subject.Codec, l *Lapse) {
	subject.Octet(c, &l.Kind)
	switch l.Kind {
	case LeaseToken:
		c.Fixed(l.Token[:])
	case LeaseMove:
		c.Fixed(l.Move[:])
	case LeasePin:
		c.Fixed(l.Volume[:])
		c.Fixed(l.Pin[:])
	case LeaseOrphan:
		c.Fixed(l.Volume[:])
	case LeaseRest, LeaseMaintenance:
	default:
		c.Failed = true
	}
	subject.Number(c, &l.Renewal)
	subject.Number(c, &l.LeftMs)
}
