package members

import (
	"cmp"
	"fmt"
	"slices"
	"unicode/utf8"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxMarkBytes is the longest reason of a Mark.
const MaxMarkBytes = 255

// MarkKind says what is about to happen to a host.
type MarkKind uint8

// The kinds; stored, never renumber.
const (
	MarkRisk    MarkKind = 1 // its provider may take it soon
	MarkLeaving MarkKind = 2
)

// Mark says that a host takes no new VMs. The zero value is no mark. The host itself ends it.
type Mark struct {
	Kind    MarkKind
	Noticed bool   // its provider has said so, and may withdraw it
	Why     string // for people
	ByMs    int64  // the deadline, or the time of the warning, by the host's own clock
}

// SetSpot records that a host's provider may take it. Such a host never votes. Errors: ErrNotFound, ErrFenced;
// ErrBusy if it is its site's voter.
type SetSpot struct{ Disk scstore.DiskID }

// MarkHost replaces the mark of a host. Errors: ErrNotFound, ErrFenced.
type MarkHost struct {
	Disk scstore.DiskID
	Mark Mark
}

// MarkOps are the operations that subject.LevelSchedule adds.
var MarkOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: SetSpot{}, Traits: subject.Repeatable | subject.OfMembers, About: subject.NoVolume},
	{Op: MarkHost{}, Traits: subject.OfMembers, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (SetSpot) Kind() subject.OpKind { return 122 }

// Kind returns the number of the operation in the log.
func (MarkHost) Kind() subject.OpKind { return 123 }

// Transient reports whether the host may be gone soon, so that no data should be there alone.
func (h *Host) Transient() bool { return h.Spot || h.Mark.Kind != 0 }

func (o SetSpot) validate() error { return subject.ValidateDisk(o.Disk) }

func (o MarkHost) validate() error {
	if m := o.Mark; m.Kind > MarkLeaving || m.Kind == 0 && m != (Mark{}) || len(m.Why) > MaxMarkBytes || !utf8.ValidString(m.Why) {
		return fmt.Errorf("mark of kind %d with a reason of %d bytes: %w", m.Kind, len(m.Why), scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), subject.ValidateTime(o.Mark.ByMs))
}

func (o SetSpot) apply(s *State) subject.Result {
	h, code := s.present(o.Disk)
	switch {
	case h == nil:
		return subject.Result{Code: code}
	case slices.Contains(s.sites[h.Site].Voters, o.Disk):
		return subject.Result{Code: subject.CodeVoter}
	}
	h.Spot = true
	return subject.Result{Code: subject.CodeOK}
}

func (o MarkHost) apply(s *State) subject.Result {
	h, code := s.present(o.Disk)
	if h != nil {
		h.Mark = o.Mark
	}
	return subject.Result{Code: code}
}

func (o SetSpot) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	return o
}

func (o MarkHost) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	o.Mark.wire(c)
	return o
}

func (m *Mark) wire(c *subject.Codec) {
	subject.Octet(c, &m.Kind)
	c.Flag(&m.Noticed)
	subject.Text(c, &m.Why, MaxMarkBytes)
	subject.Number(c, &m.ByMs)
}

// Marks is the subject.Part of MarkOps. Its records are fields of the hosts.
type Marks struct{ *State }

// Apply implements subject.Part.
func (s Marks) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Wire implements subject.Part.
func (s Marks) Wire(c *subject.Codec) {
	for _, d := range subject.SortedBy(s.hosts, cmp.Compare[scstore.DiskID]) {
		c.Flag(&s.hosts[d].Spot)
		s.hosts[d].Mark.wire(c)
	}
}

// Empty implements subject.Part.
func (s Marks) Empty() bool {
	return !slices.ContainsFunc(s.Hosts(), func(h Host) bool { return h.Transient() })
}

// Check implements subject.Part.
func (s Marks) Check() error {
	for _, h := range s.Hosts() {
		if (MarkHost{h.Disk, h.Mark}).validate() != nil {
			return subject.Corruptf("mark of host %q", h.Name)
		}
	}
	return nil
}
