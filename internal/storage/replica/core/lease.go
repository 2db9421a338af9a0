package core

import (
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// Times in this file are those of one host's clock, which nobody can set and which runs while it is suspended.
const (
	// A lease ends 1 % earlier at its owner, and 1 % later at a successor, because their clocks differ in rate.
	drift = 100
	// holdMargin is for the requests that the owner has begun.
	holdMargin = time.Second
	// retryEvery is the time between two renewals while none succeeds. One that has gone to a lost leader gets
	// no answer, so the next one does not wait for it.
	retryEvery = 400 * time.Millisecond
	// outage is longer than an election. After a longer time without a majority, no owner has had a chance to
	// renew, and all get grace.
	outage, grace = 6 * time.Second, 2 * time.Second
	// resumeAfter is how long a takeover may take before other hosts continue it.
	resumeAfter = time.Second
)

// Hold returns for how long an owner answers requests after it has proposed a renewal that was applied. Half of
// the loss that the timing allows is for these writes; the other half is for the lag of the copy.
func Hold(p meta.Protection) time.Duration {
	lease := time.Duration(p.LeaseMs) * time.Millisecond
	if p.AcceptedMs > 0 {
		lease = min(lease, time.Duration(p.AcceptedMs)*time.Millisecond)
	}
	hold := lease - lease/drift - holdMargin
	if p.MaxLossMs > 0 {
		hold = min(hold, time.Duration(p.MaxLossMs)*time.Millisecond/2)
	}
	return hold
}

// Need is what a volume with automatic failover needs of a host that has something of it.
type Need struct {
	Group    meta.GroupID
	Every    time.Duration // between two renewals; three may fail
	Owner    meta.DiskID   // whose session is measured; empty: none
	Fence    scstore.Fence // of that owner
	Patience time.Duration // after its last renewal
}

// NeedOf returns the need of a volume whose timing has a lease.
func NeedOf(v *View) Need {
	lease := time.Duration(v.Protection.AcceptedMs) * time.Millisecond
	n := Need{Group: v.Group, Every: Hold(v.Protection) / 4, Fence: v.Tenure.Fence, Patience: lease + lease/drift}
	switch last := v.Protection.Last; {
	case !v.Current():
	case v.Tenure.Phase == meta.PhaseRevoked && last.Fence == v.Tenure.Fence-1:
		n.Owner, n.Fence, n.Patience = last.From, last.Fence, resumeAfter
	case lease > 0 && !v.Owns():
		n.Owner = v.Tenure.Holder
	}
	return n
}

// Renewal is a renewal of a session.
type Renewal struct {
	N  uint64        // 0: none
	At time.Duration // of this host's: before it was proposed; of another one's: after it was applied here
}

// Lapse says that an owner has not renewed its session in time.
type Lapse struct {
	Fence scstore.Fence
	Last  Renewal
	At    time.Duration // when its lease was over
}

// Session is a host's session in a group, with what it has seen of others. The zero value is that after a start.
type Session struct {
	Last Renewal // the latest of this host that was applied

	asked     Renewal       // the latest that was proposed
	dueSince  time.Duration // since when a renewal is due; 0: none is
	quietTill time.Duration // no lease of another host is over before
	others    map[meta.DiskID]Renewal
}

// Next returns the renewal to propose now, if there is one. applied is this host's number in the state.
func (s *Session) Next(applied uint64, every, now time.Duration) (Renewal, bool) {
	if s.Last.N != 0 && now-s.Last.At < every || s.dueSince != 0 && now-s.asked.At < retryEvery {
		return Renewal{}, false
	}
	if s.dueSince == 0 {
		s.dueSince = now
	}
	s.asked = Renewal{max(applied, s.asked.N) + 1, now}
	return s.asked, true
}

// Renewed is called when this host has applied the very proposal of a renewal, and it was not refused.
func (s *Session) Renewed(r Renewal, now time.Duration) {
	if s.dueSince != 0 && now-s.dueSince > outage {
		s.quietTill = now + grace
	}
	if s.dueSince = 0; r.N > s.Last.N {
		s.Last = r
	}
}

// Lapsed reports whether the lease of a need's owner is over. applied is that owner's number in a state that was read
// before now, and since is when the need has begun.
func (s *Session) Lapsed(n Need, applied uint64, since, now time.Duration) (Lapse, bool) {
	if s.others == nil {
		s.others = map[meta.DiskID]Renewal{}
	}
	seen, known := s.others[n.Owner]
	if !known || seen.N != applied {
		seen = Renewal{applied, now}
		s.others[n.Owner] = seen
	}
	l := Lapse{Fence: n.Fence, Last: seen, At: max(seen.At, since) + n.Patience}
	return l, n.Owner != "" && now >= max(l.At, s.quietTill) && (s.dueSince == 0 || now-s.dueSince <= outage)
}

// Duty is what the placement asks of an owner.
type Duty struct {
	Waits, Leased bool          // as in Facts, where they have to be before Accept is proposed
	Until         time.Duration // the end of its lease; 0: it stays as it is
	Accept        bool          // the log does not know yet that it obeys this lease
}

// DutyOf returns the duty of a host that writes a volume. last is its latest renewal, which the view includes. After a
// start the state is old for a while, so no duty ends then.
func DutyOf(v *View, f *Facts, last Renewal, now time.Duration) (d Duty) {
	p, owns := v.Protection, v.Owns() && v.Tenure.Fence == f.Fence
	until := last.At + Hold(p)
	d.Waits = v.Placement.Waits()
	d.Leased = p.LeaseMs > 0 && (p.AcceptedMs > 0 || f.Leased || last.N > 0 && until > now) // it does not begin with a stall
	if !v.Current() {
		d.Waits, d.Leased = d.Waits || f.Waits, d.Leased || f.Leased
	}
	if d.Leased && last.N > 0 && owns {
		d.Until = until
	}
	d.Accept = d.Leased && owns && v.Current() && p.AcceptedMs != p.LeaseMs
	return d
}

// TakeOver returns the operation that begins a takeover which was decided on some state. If the level of the group
// allows it, the operation fails once the owner has said something else about the copies.
func TakeOver(st *meta.State, id scstore.VolumeID, f scstore.Fence, renewal uint64) meta.Op {
	op := meta.TakeOver{ID: id, Fence: f, N: renewal}
	if st.Level() < meta.LevelPromises {
		return op
	}
	return meta.TakeOverIf{TakeOver: op, Words: st.DigestWords(id)}
}
