// Package logtext describes the entries of the cluster log in words, for a person who investigates a failure.
//
// The log has hashes of passwords, keys of backup targets and the user data of VMs. So a text or a string of bytes is shown
// only if it is known to be harmless (fields.go), and those of a new operation are hidden until somebody decides otherwise.
package logtext

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// Group is the described log of one group.
type Group struct {
	Group     scstore.GroupID `json:"group"`
	Compacted uint64          `json:"compacted"` // the entries up to this index are not stored any more
	Lines     []Line          `json:"entries"`
}

// Line describes one operation. The operations of one entry have the same index.
type Line struct {
	Index   uint64             `json:"index"`
	Term    uint64             `json:"term"`
	Text    string             `json:"text"`
	Decided bool               `json:"decided"`           // false if the host does not know
	Refused string             `json:"refused,omitempty"` // why it has changed nothing
	Volumes []scstore.VolumeID `json:"volumes,omitempty"`
}

// Describe describes logs. saved has names of volumes that the logs may not know any more. If volume is not empty, only
// the lines about the volumes that have or had this name or id are returned. Errors: ErrNotFound.
func Describe(logs []consensus.GroupLog, saved map[scstore.VolumeID]string, volume string) ([]Group, error) {
	known := learnNames(logs, saved)
	wanted := known.idsOf(volume)
	found := volume == "" || slices.ContainsFunc(wanted, func(id scstore.VolumeID) bool { return known.volumes[id] != "" })
	var groups []Group
	for _, log := range logs {
		g := Group{Group: log.Group, Compacted: log.Compacted, Lines: []Line{}}
		for _, e := range log.Entries {
			for _, l := range describeEntry(known, e) {
				if volume == "" || slices.ContainsFunc(l.Volumes, func(id scstore.VolumeID) bool { return slices.Contains(wanted, id) }) {
					g.Lines = append(g.Lines, l)
					found = true
				}
			}
		}
		groups = append(groups, g)
	}
	if !found {
		return nil, scstore.Hint(fmt.Errorf("volume %q in this host's log: %w", volume, scstore.ErrNotFound), "give the volume's full name or its id, or leave out --volume")
	}
	return groups, nil
}

func describeEntry(known *names, e consensus.LogEntry) (lines []Line) {
	blank := Line{Index: e.Index, Term: e.Term, Decided: e.Decided}
	if len(e.Commands) == 0 {
		blank.Text = describeMember(known, e.Member)
		return []Line{blank}
	}
	for _, s := range stepsOf(e) {
		d, l := description{names: known}, blank
		if _, isNote := meta.NoteOf(s.op); isNote { // it is refused on purpose
			l.Text = "pass events on to all hosts; scstore events shows them"
			lines = append(lines, l)
			continue
		}
		l.Text = d.operation(s.op)
		d.mention(s.result.ID)
		l.Volumes = d.mentioned
		if s.result.Code != 0 && s.result.Code != meta.CodeOK {
			l.Refused = s.result.Err().Error()
		}
		lines = append(lines, l)
	}
	return lines
}

func describeMember(known *names, m *consensus.LoggedMember) string {
	switch {
	case m == nil:
		return "a newly elected leader begins its term"
	case m.Removed:
		return fmt.Sprintf("remove member %d", m.Replica)
	case m.Votes:
		return fmt.Sprintf("make host %s voting member %d", known.host(m.Disk), m.Replica)
	}
	return fmt.Sprintf("add host %s as member %d, without a vote", known.host(m.Disk), m.Replica)
}

// step is one operation with its result, which is zero if it is not known.
type step struct {
	op     meta.Op
	result meta.Result
}

// stepsOf returns the operations of an entry. It splits batches and reports, whose parts have results of their own.
func stepsOf(e consensus.LogEntry) (steps []step) {
	for i, c := range e.Commands {
		s := step{op: c.Op}
		if i < len(e.Results) {
			s.result = e.Results[i]
		}
		steps = append(steps, s.split()...)
	}
	return steps
}

func (s step) split() (steps []step) {
	resultOf := func(i int) meta.Result {
		if i < len(s.result.Each) {
			return s.result.Each[i]
		}
		return meta.Result{Code: s.result.Code}
	}
	switch op := s.op.(type) {
	case meta.Batch:
		for i, part := range op.Ops {
			steps = append(steps, step{part, resultOf(i)}.split()...)
		}
	case meta.Ack:
		for i := range op.Items {
			steps = append(steps, step{meta.Ack{Disk: op.Disk, Items: op.Items[i : i+1]}, resultOf(i)})
		}
	}
	if steps == nil {
		return []step{s}
	}
	return steps
}
