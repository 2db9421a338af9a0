package schedules

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits.
const (
	MaxDecisions = 256 // that are kept; the oldest is forgotten first
	MaxMoves     = 64  // of a decision
	MaxRests     = 1 << 16
	MaxTextBytes = 512 // of a reason, an error or a caller
)

// Cause is the kind of reason for which VMs move.
type Cause uint8

// The causes; stored, never renumber.
const (
	ForLatency Cause = 1 + iota
	ForCost
	ForRule
	ForRisk    // the provider may take their host soon
	ForLeaving // their host leaves
	ByHand
)

// String returns the cause as one word.
func (c Cause) String() string {
	return [...]string{"", "latency", "cost", "rule", "risk", "leaving", "hand"}[c]
}

// Move is the move of one VM.
type Move struct {
	Machine  string
	From, To scstore.DiskID
}

// Decision says that VMs move together, and why.
type Decision struct {
	Number uint64         // ascending; Decide ignores it
	Host   scstore.DiskID // that carries it out
	By     string         // who has asked for it; empty: nobody
	AtMs   int64          // by that host's clock; for people
	Cause  Cause
	Reason string
	Moves  []Move // in their order
	Open   bool   // it is being carried out
	Error  string // why it was not, or not completely
}

// Rest is a time in which the scheduler leaves a VM alone.
type Rest struct {
	Machine  string
	Cause    Cause  // of its last move
	Failures uint32 // of its moves, in a row
	LeftMs   int64  // at most (subject.Lease); 0: it has ended
	Renewal  uint64
}

// Decide records a decision. Result.Number is its number. One that is not open is about moves that have ended:
// their VMs rest as after Conclude. Errors: ErrBusy if it is open, and so is another one (I1).
type Decide struct {
	Decision
	RestMs int64
}

// Conclude records the end of the open decision. Its VMs rest for RestMs. Errors: ErrBusy if it is not open.
type Conclude struct {
	Number uint64
	Error  string
	RestMs int64
}

func validateText(text string) error {
	if len(text) > MaxTextBytes || !utf8.ValidString(text) {
		return fmt.Errorf("text of %d bytes, want at most %d of UTF-8: %w", len(text), MaxTextBytes, scstore.ErrInvalid)
	}
	return nil
}

func (d Decision) validate() error {
	if d.Cause < ForLatency || d.Cause > ByHand || len(d.Moves) == 0 || len(d.Moves) > MaxMoves {
		return fmt.Errorf("decision with cause %d and %d moves: %w", d.Cause, len(d.Moves), scstore.ErrInvalid)
	}
	errs := []error{subject.ValidateDisk(d.Host), subject.ValidateTime(d.AtMs), validateText(d.By), validateText(d.Reason), validateText(d.Error)}
	for _, m := range d.Moves {
		errs = append(errs, subject.ValidateName(m.Machine), subject.ValidateDisk(m.From), subject.ValidateDisk(m.To))
	}
	return subject.ValidateAll(errs...)
}

func (o Decide) validate() error {
	return subject.ValidateAll(o.Decision.validate(), subject.ValidateLease(o.RestMs))
}

func (o Conclude) validate() error {
	return subject.ValidateAll(validateText(o.Error), subject.ValidateLease(o.RestMs))
}

func (o Decide) apply(s *State) subject.Result {
	if _, open := s.Open(); open && o.Open {
		return subject.Result{Code: subject.CodeMoving}
	}
	o.Number, o.Moves = 1, slices.Clone(o.Moves)
	if n := len(s.decisions); n > 0 {
		o.Number = s.decisions[n-1].Number + 1
	}
	if len(s.decisions) == MaxDecisions {
		i := slices.IndexFunc(s.decisions, func(d Decision) bool { return !d.Open })
		s.decisions = slices.Delete(s.decisions, i, i+1)
	}
	if s.decisions = append(s.decisions, o.Decision); !o.Open {
		s.rest(&o.Decision, o.RestMs)
	}
	return subject.Result{Code: subject.CodeOK, Number: o.Number}
}

func (o Conclude) apply(s *State) subject.Result {
	i := slices.IndexFunc(s.decisions, func(d Decision) bool { return d.Open && d.Number == o.Number })
	if i < 0 {
		return subject.Result{Code: subject.CodeStale}
	}
	d := &s.decisions[i]
	d.Open, d.Error = false, o.Error
	s.rest(d, o.RestMs)
	return subject.Result{Code: subject.CodeOK, Number: d.Number}
}

// rest begins the rests after a decision. A failure does not shorten the rest after a move by hand.
func (s *State) rest(d *Decision, ms int64) {
	for _, m := range d.Moves {
		next, last := Rest{Machine: m.Machine, Cause: d.Cause, LeftMs: ms, Renewal: s.group.Applied}, s.Rest(m.Machine)
		if d.Error != "" {
			next.Failures = last.Failures + 1
		}
		held := d.Error != "" && last.Cause == ByHand && last.LeftMs > ms
		if !held && (s.rests[m.Machine] != nil || len(s.rests) < MaxRests) {
			s.rests[m.Machine] = &next
		}
	}
}

// Decisions returns the latest decisions, the oldest first.
func (s *State) Decisions() []Decision { return slices.Clone(s.decisions) }

// Open returns the decision that is being carried out, if there is one.
func (s *State) Open() (Decision, bool) {
	if i := slices.IndexFunc(s.decisions, func(d Decision) bool { return d.Open }); i >= 0 {
		return s.decisions[i], true
	}
	return Decision{}, false
}

// Rest returns the rest of a VM; the zero value if it has none, and no move has failed.
func (s *State) Rest(machine string) Rest {
	if r := s.rests[machine]; r != nil {
		return *r
	}
	return Rest{}
}
