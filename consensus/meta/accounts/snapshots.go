package accounts

import (
	"slices"

	"scstore/consensus/meta/internal/subject"
)

// CountSnapshots says whether the bytes of a project's quota include its snapshots. Errors: ErrNotFound.
type CountSnapshots struct {
	Project string
	Counted bool
}

// Kind returns the number of the operation in the log.
func (CountSnapshots) Kind() subject.OpKind { return 154 }

func (o CountSnapshots) validate() error { return validateName(o.Project) }

func (o CountSnapshots) apply(s *State) subject.Code {
	p := s.projects[o.Project]
	if p == nil {
		return subject.CodeNoName
	}
	p.CountsSnapshots = o.Counted
	return subject.CodeOK
}

func (o CountSnapshots) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Project)
	c.Flag(&o.Counted)
	return o
}

// SnapshotOps are the operations that subject.LevelPromises adds.
var SnapshotOps = subject.NewOps(op.validate, op.wire, []subject.Row{{Op: CountSnapshots{}, About: subject.NoVolume}})

// SnapshotQuotas is the subject.Part that says which quotas include snapshots: one byte for each project, by name.
type SnapshotQuotas struct{ Subject }

// Check implements subject.Part. Both values are valid.
func (SnapshotQuotas) Check() error { return nil }

// Empty implements subject.Part.
func (s SnapshotQuotas) Empty() bool {
	return !slices.ContainsFunc(s.Projects(), func(p Project) bool { return p.CountsSnapshots })
}

// Wire implements subject.Part.
func (s SnapshotQuotas) Wire(c *subject.Codec) {
	for _, p := range s.Projects() {
		c.Flag(&s.projects[p.Name].CountsSnapshots)
	}
}
