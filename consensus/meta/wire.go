package meta

import (
	"encoding/binary"
	"fmt"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// The formats of commands and the state. Integers are big-endian; bytes
// marked 0 are zero and are checked. They carry no checksum: they travel in
// containers that do (the journal of package consensus, frames between hosts). Each
// value has exactly one encoding.
//
//	Command, version 1: 36 bytes and a body
//	   0  4  "SCMC"
//	   4  1  version, 1
//	   5  1  kind
//	   6  2  0
//	   8 16  client id      } the command id; zero for none
//	  24  8  sequence       }
//	  32  4  body's length, at most MaxCommandBytes
//
// A body is the fields of the operation in the order of its method wire. A string
// is 2 bytes of length and its bytes; a position 8 of fence, 8 of epoch; a flag 1; a
// list 2 of length, 4 if its limit needs them, and its items; an operation in a
// Batch 1 of kind and its body. For example:
//
//	  1 OpenSession   -
//	  2 CreateVolume  16 id, 8 size, 16 base, position of the base, 8 created
//	  3 CreateImage   16 id, 8 size, position, 32 digest, 8 created
//	  4 Remove        16 id
//	  5 Forget        16 id
//	  7 OpenFence     16 id, string holder
//	  8 CommitEpoch   16 id, 8 fence, position of the parent, 8 epoch, 32 digest
//	  9 Resize        16 id, 8 size
//
//	State: 24 bytes, then lists by rising key
//	   0  4  "SCMS"
//	   4  1  version: the lowest that has what the state has
//	   5  3  0
//	   8  8  commands applied
//	  16  8  group
//	  24     cluster, sites, hosts, tokens, members of groups,
//	         inodes, their names by folder, removed files that may be open,
//	         disks, moves, decisions, records, forwardings, sessions;
//	         version 2: last network identifier, networks;
//	         version 3: names of virtual machines, virtual machines, a flag and what version 2 has;
//	         version 4: 8 level, what version 3 has, and the subjects that came with a level up to this one
const (
	commandVersion     = 1
	commandHeaderBytes = 36
	stateVersion       = 1
	stateVersionNet    = 2 // with networks; earlier releases refuse it
	stateVersionVMs    = 3 // with virtual machines
	stateVersionLevel  = 4 // with a level above LevelFirst
)

var (
	commandMagic = [4]byte{'S', 'C', 'M', 'C'}
	stateMagic   = [4]byte{'S', 'C', 'M', 'S'}
)

// AppendTo appends the command's encoding to b.
// Precondition: Validate returned nil.
func (c Command) AppendTo(b []byte) []byte {
	start := len(b)
	b = append(b, commandMagic[:]...)
	b = append(b, commandVersion, byte(c.Op.Kind()), 0, 0)
	b = append(b, c.ID.Client[:]...)
	b = binary.BigEndian.AppendUint64(b, c.ID.Seq)
	b = binary.BigEndian.AppendUint32(b, 0)
	b = c.appendBody(b)
	body := len(b) - start - commandHeaderBytes
	invariant.Check(body <= MaxCommandBytes-commandHeaderBytes, "command of %d bytes", body)
	binary.BigEndian.PutUint32(b[start+32:], uint32(body))
	return b
}

// ParseCommand reads one command from the start of b and returns the rest. The
// command is well formed, not yet valid. Errors: ErrVersion for a format or kind of
// a newer release, ErrCorrupt.
func ParseCommand(b []byte) (Command, []byte, error) {
	if len(b) < commandHeaderBytes || [4]byte(b) != commandMagic {
		return Command{}, nil, fmt.Errorf("parse command: no header: %w", scstore.ErrCorrupt)
	}
	if b[4] != commandVersion {
		return Command{}, nil, fmt.Errorf("parse command: version %d, want %d: %w", b[4], commandVersion, scstore.ErrVersion)
	}
	var c Command
	copy(c.ID.Client[:], b[8:])
	c.ID.Seq = binary.BigEndian.Uint64(b[24:])
	length := binary.BigEndian.Uint32(b[32:])
	if b[6] != 0 || b[7] != 0 || length > MaxCommandBytes-commandHeaderBytes || int(length) > len(b)-commandHeaderBytes {
		return Command{}, nil, fmt.Errorf("parse command: bad header: %w", scstore.ErrCorrupt)
	}
	op := ops[b[5]].Op
	if op == nil {
		return Command{}, nil, fmt.Errorf("parse command: kind %d: %w", b[5], scstore.ErrVersion)
	}
	r := subject.Codec{Mode: subject.Reading, Bytes: b[commandHeaderBytes:][:length]}
	c.Op = wireOp(&r, op)
	switch {
	case r.Newer:
		return Command{}, nil, fmt.Errorf("parse command: body of kind %d: %w", b[5], scstore.ErrVersion)
	case r.Failed || len(r.Bytes) != 0:
		return Command{}, nil, fmt.Errorf("parse command: bad body of kind %d: %w", b[5], scstore.ErrCorrupt)
	}
	return c, b[commandHeaderBytes+int(length):], nil
}

// AppendTo appends the state's encoding to b. Equal states give equal bytes.
func (s *State) AppendTo(b []byte) []byte {
	version := s.version()
	b = append(b, stateMagic[:]...)
	c := subject.Codec{Mode: subject.Writing, Bytes: append(b, version)}
	s.wire(&c, version)
	return c.Bytes
}

// version returns the lowest version of the format that has all records of the state.
func (s *State) version() byte {
	version := byte(stateVersion)
	for i, part := range s.parts {
		if !part.Empty() {
			version = max(version, subjects[i].version)
		}
	}
	return version
}

// wire walks the state after its magic and version.
func (s *State) wire(c *subject.Codec, version byte) {
	c.Zeros(3)
	subject.Number(c, &s.group.Applied)
	subject.Number(c, &s.group.ID)
	for i, sub := range subjects {
		present := version >= sub.version && s.group.Level >= sub.level
		if sub.flagged && version > sub.version {
			present = !s.parts[i].Empty()
			c.Flag(&present)
		}
		if present {
			s.parts[i].Wire(c)
		}
	}
}

// ParseState reads what AppendTo wrote and checks the invariants. Errors: ErrVersion
// for another version of the format, ErrCorrupt.
func ParseState(b []byte) (*State, error) {
	if len(b) < 8 || [4]byte(b) != stateMagic {
		return nil, fmt.Errorf("parse state: no header: %w", scstore.ErrCorrupt)
	}
	if b[4] < stateVersion || b[4] > stateVersionLevel {
		return nil, fmt.Errorf("parse state: version %d, want at most %d: %w", b[4], stateVersionLevel, scstore.ErrVersion)
	}
	s := NewGroup(0)
	c := subject.Codec{Mode: subject.Reading, Bytes: b[5:]}
	s.wire(&c, b[4])
	switch {
	case c.Newer:
		return nil, fmt.Errorf("parse state: %w", scstore.ErrVersion)
	case c.Failed || s.version() != b[4]:
		return nil, fmt.Errorf("parse state: malformed %d bytes before the end: %w", len(c.Bytes), scstore.ErrCorrupt)
	case len(c.Bytes) > 0:
		return nil, fmt.Errorf("parse state: %d bytes too many: %w", len(c.Bytes), scstore.ErrCorrupt)
	}
	if err := s.verify(); err != nil {
		return nil, fmt.Errorf("parse state: %w", err)
	}
	return s, nil
}
