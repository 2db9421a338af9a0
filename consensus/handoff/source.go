package handoff

import (
	"fmt"
	"time"

	"scstore"
)

// Phase is the phase of a source.
type Phase uint8

// The phases of a source, in order. The last three are final.
const (
	Preparing Phase = iota // the intent is proposed, the target prepares
	Shrinking              // sealing until little is open
	Draining               // completing the requests that were read
	Sealing                // making the last epoch durable
	Doubt                  // RELEASE or HandOff was sent; the outcome is open
	Gone                   // the target owns the volumes
	Kept                   // cancelled: the source owns them under the next fence
	Aborted                // withdrawn or dropped: the source owns them under the old fence
)

// String names the phase.
func (p Phase) String() string {
	return [...]string{"preparing", "shrinking", "draining", "sealing", "in doubt", "gone", "kept", "aborted"}[p]
}

// Source is the side of the owner. Times are readings of one clock that never goes back.
// Not safe for concurrent use.
type Source struct {
	id     scstore.HandOffID
	rtt    time.Duration
	phase  Phase
	since  time.Duration // start of the phase
	finals []Final
	rounds int
	intent bool          // the intent was applied
	cancel bool          // Cancel was proposed
	again  time.Duration // time of the next proposal; 0 for never
}

// NewSource starts a hand-off. rtt is the round trip to the target.
func NewSource(id scstore.HandOffID, rtt, now time.Duration) (*Source, []Action) {
	return &Source{id: id, rtt: rtt, since: now, again: now + interval(rtt)}, []Action{ProposeIntent}
}

// Restarted returns the source after a restart that found a draining mark. It is unknown
// what was sent before, so the outcome is open, and the source proposes Cancel.
func Restarted(id scstore.HandOffID, finals []Final, rtt, now time.Duration) (*Source, []Action) {
	s := &Source{id: id, rtt: rtt, phase: Doubt, since: now, finals: finals, cancel: true}
	s.again = now + interval(rtt)
	return s, []Action{ProposeCancel}
}

// ID returns the id of the hand-off.
func (s *Source) ID() scstore.HandOffID { return s.id }

// Phase returns the current phase.
func (s *Source) Phase() Phase { return s.phase }

// Finals returns the ends of the volumes' histories once they are sealed.
func (s *Source) Finals() []Final { return s.finals }

// Acknowledges reports whether clients' requests may be answered (I1). This includes, in
// phase Draining, those that were read before.
func (s *Source) Acknowledges() bool {
	return s.phase <= Draining || s.phase == Kept || s.phase == Aborted
}

// Ended reports whether the hand-off is over for this side.
func (s *Source) Ended() bool { return s.phase >= Gone }

func (s *Source) enter(p Phase, now time.Duration) {
	s.phase, s.since, s.again = p, now, 0
}

// Intended reports that the intent was applied.
func (s *Source) Intended() []Action {
	if s.phase != Preparing || s.intent {
		return nil
	}
	s.intent = true
	return []Action{AskToPrepare}
}

// TargetReady reports that the target is prepared.
func (s *Source) TargetReady(now time.Duration) []Action {
	if s.phase != Preparing {
		return nil
	}
	s.enter(Shrinking, now)
	return []Action{SealRound}
}

// Rounded reports that a round of flush and seal has ended, and the bytes that were written
// meanwhile.
func (s *Source) Rounded(openBytes int64, now time.Duration) []Action {
	if s.phase != Shrinking {
		return nil
	}
	if s.rounds++; openBytes > FreezeBytes && s.rounds < MaxRounds {
		return []Action{SealRound}
	}
	s.enter(Draining, now)
	return []Action{Drain}
}

// Drained reports that all requests that were read are answered. The last of them was the
// last acknowledgement.
func (s *Source) Drained(now time.Duration) []Action {
	if s.phase != Draining {
		return nil
	}
	since := s.since // the guest has been waiting since then
	s.enter(Sealing, now)
	s.since = since
	return []Action{SealFinal}
}

// Sealed reports that the last epochs and the draining mark are durable (I2).
func (s *Source) Sealed(finals []Final, now time.Duration) []Action {
	if s.phase != Sealing {
		return nil
	}
	s.finals = finals
	s.enter(Doubt, now)
	s.again = now + interval(s.rtt)
	return []Action{SendRelease, ProposeHandOff}
}

// Failed reports that a step cannot be carried out. Before anything was sent, the hand-off
// is withdrawn; after that, Failed changes nothing (I3).
func (s *Source) Failed(now time.Duration) []Action {
	switch s.phase {
	case Preparing, Shrinking:
		s.enter(Aborted, now)
		return []Action{ProposeDrop}
	case Draining, Sealing:
		s.enter(Aborted, now)
		if IsAnnounced(s.id) {
			return []Action{Resume}
		}
		return []Action{Resume, ProposeDrop}
	case Doubt, Gone, Kept, Aborted:
	}
	return nil
}

// Applied reports a decision that the source's own state machine applied. Nothing else ends
// phase Doubt.
func (s *Source) Applied(d Decision, now time.Duration) []Action {
	switch {
	case s.Ended():
	case d == HandedOff:
		s.enter(Gone, now)
		return []Action{GiveUp}
	case d == Cancelled:
		s.enter(Kept, now)
		return []Action{ServeNext}
	case d == Dropped && s.phase < Doubt: // by another host
		return s.Failed(now)
	case d == Dropped: // its lease has ended, or its fence or the target's disk is gone
		s.enter(Aborted, now)
		return []Action{Resume}
	}
	return nil
}

// Tick must be called at the time that Due returns.
func (s *Source) Tick(now time.Duration) []Action {
	due := s.Due()
	if due == 0 || now < due {
		return nil
	}
	s.again = now + interval(s.rtt)
	switch {
	case s.phase == Preparing && now-s.since < PrepareTimeout:
		if s.intent {
			return []Action{AskToPrepare}
		}
		return []Action{ProposeIntent}
	case s.phase != Doubt:
		return s.Failed(now)
	case s.cancel || now-s.since >= patience(s.rtt) && !IsAnnounced(s.id):
		s.cancel = true
		return []Action{ProposeCancel}
	}
	return []Action{SendRelease, ProposeHandOff}
}

// Due returns the time of the next Tick, 0 for never.
func (s *Source) Due() time.Duration {
	switch s.phase {
	case Draining, Sealing:
		return s.since + FreezeTimeout
	case Preparing, Doubt:
		return s.again
	case Shrinking, Gone, Kept, Aborted:
	}
	return 0
}

// CheckFinals checks that the finals contain each volume of the hand-off once. Errors:
// ErrInvalid.
func CheckFinals(volumes []scstore.VolumeID, finals []Final) error {
	if len(volumes) != len(finals) {
		return fmt.Errorf("hand-off of %d volumes with %d final positions: %w", len(volumes), len(finals), scstore.ErrInvalid)
	}
	for i, f := range finals {
		if f.Volume != volumes[i] || f.Position.Compare(f.Parent) < 0 {
			return fmt.Errorf("hand-off of %s: final position %s of %s after %s: %w", volumes[i], f.Position, f.Volume, f.Parent, scstore.ErrInvalid)
		}
	}
	return nil
}
