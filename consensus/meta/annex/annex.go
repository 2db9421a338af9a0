// Package annex is a key-value store in the replicated state, for what front ends keep beside the cluster's own records:
// the flavors and shown names of the OpenStack API, for example. The state does not look into the entries. Only
// the namespace group has it, from meta.LevelAnnex on.
//
// Invariants:
//
//	I1 an entry changes only for a proposer who has seen its latest version, and no version is used twice
package annex

import (
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits.
const (
	MaxEntries    = 1 << 17
	MaxKeyBytes   = 512
	MaxValueBytes = 120 << 10
	MaxBytes      = 128 << 20 // of all keys and values
)

// Entry is a value under a key.
type Entry struct {
	Key     string
	Version uint64 // State.Version when it was written; 0: there is no such entry
	Value   string
}

// Put replaces an entry whose version is Version. The empty value removes it. Errors: ErrBusy for another
// version, ErrNoSpace.
type Put struct{ Entry }

// State has the entries. Its exported methods are queries.
type State struct {
	entries map[string]*Entry
	version uint64
	bytes   int // derived
}

// Subject is a State with the methods that only package meta calls.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State) Subject {
	*s = State{entries: map[string]*Entry{}}
	return Subject{s}
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(Put.validate, Put.wire, []subject.Row{{Op: Put{}, About: subject.NoVolume}})

// Kind returns the number of the operation in the log.
func (Put) Kind() subject.OpKind { return 125 }

func (e Entry) validate() error {
	if e.Key == "" || len(e.Key) > MaxKeyBytes || len(e.Value) > MaxValueBytes {
		return fmt.Errorf("a key of %d bytes with a value of %d, want at most %d and %d: %w", len(e.Key), len(e.Value), MaxKeyBytes, MaxValueBytes, scstore.ErrInvalid)
	}
	return nil
}

func (e Entry) bytes() int {
	if e.Value == "" {
		return 0
	}
	return len(e.Key) + len(e.Value)
}

// Apply implements subject.Part.
func (s Subject) Apply(op subject.Op) subject.Result {
	o, _ := op.(Put)
	old := s.Entry(o.Key)
	more := o.bytes() - old.bytes()
	switch {
	case old.Version != o.Version:
		return subject.Result{Code: subject.CodeStale}
	case more > 0 && (s.bytes+more > MaxBytes || old.Version == 0 && len(s.entries) >= MaxEntries):
		return subject.Result{Code: subject.CodeLimit}
	}
	s.version, s.bytes = s.version+1, s.bytes+more
	if s.entries[o.Key] = (&Entry{o.Key, s.version, o.Value}); o.Value == "" {
		delete(s.entries, o.Key)
	}
	return subject.Result{Code: subject.CodeOK, Number: s.version}
}

// Empty implements subject.Part.
func (s Subject) Empty() bool { return s.version == 0 }

// Check implements subject.Part.
func (s Subject) Check() error {
	for _, e := range s.entries {
		if e.validate() != nil || e.Value == "" || e.Version == 0 || e.Version > s.version {
			return subject.Corruptf("entry %q of the annex", e.Key)
		}
	}
	return nil
}

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Number(c, &s.version)
	subject.Table(c, s.entries, MaxEntries, strings.Compare, func(e *Entry) string { return e.Key }, func(c *subject.Codec, e *Entry) {
		if e.walk(c); c.Mode == subject.Reading {
			s.bytes += e.bytes()
		}
	})
}

func (e *Entry) walk(c *subject.Codec) {
	subject.Text(c, &e.Key, MaxKeyBytes)
	subject.Number(c, &e.Version)
	subject.Text(c, &e.Value, MaxValueBytes)
}

func (o Put) wire(c *subject.Codec) subject.Op {
	o.walk(c)
	return o
}

// Version returns the number of changes so far.
func (s *State) Version() uint64 { return s.version }

// Entry returns the entry with a key, or one without a version.
func (s *State) Entry(key string) Entry {
	if e := s.entries[key]; e != nil {
		return *e
	}
	return Entry{Key: key}
}

// Unordered returns the entries whose keys have a prefix, in no order.
func (s *State) Unordered(prefix string) (list []Entry) {
	for _, e := range s.entries {
		if strings.HasPrefix(e.Key, prefix) {
			list = append(list, *e)
		}
	}
	return list
}
