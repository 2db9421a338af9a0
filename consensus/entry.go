package consensus

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/invariant"
)

// The formats of a Cluster, version 1. Integers are big-endian. Bytes marked 0 are zero and
// are checked. Checksums are the CRC-32C of the cluster's id followed by the covered bytes,
// so nothing from another cluster ever verifies.
//
// An entry of a group's log: several commands that are applied in order and answered one by
// one.
//
//	 0  4  "SCRE"
//	 4  1  version, 1
//	 5  1  0
//	 6  2  number of commands, 1 to MaxEntryCommands
//	 8  8  group
//	16 16  origin: random, new at each start of the proposing host
//	32  8  sequence, counted by the origin: identifies the waiting proposal
//	40  4  checksum of the entry with this field zero
//	44     the commands (package meta), one after another
//
// A snapshot of a group:
//
//	 0  4  "SCRS"
//	 4  1  version, 1
//	 5  3  0
//	 8  8  group
//	16  8  number of fingerprints, at most MaxFingerprints
//	24  8  length of the state, at most MaxStateBytes
//	32  4  checksum of the fingerprints and the state
//	36  4  checksum of the header up to here
//	40     the fingerprints, 16 bytes each: 8 of index, rising, and 8 of digest; the last one is
//	       the state's
//	       the state (package meta)
//
// The member file identifies the owner of the folder's log:
//
//	 0  4  "SCRM"
//	 4  1  version, 1
//	 5  3  0
//	 8 16  cluster
//	24 16  disk
//	40  4  checksum of the bytes before
const (
	wireVersion              = 1
	entryHeaderBytes         = 44
	groupSnapshotHeaderBytes = 40
	maxGroupSnapshotBytes    = groupSnapshotHeaderBytes + MaxFingerprints*fingerprintBytes + MaxStateBytes
	memberBytes              = 44

	// MaxEntryCommands is the maximum of commands in an entry.
	MaxEntryCommands = 256
	// MaxSharedBytes: once an entry's commands have this length, in bytes, no further ones
	// are added.
	MaxSharedBytes = 64 << 10
	// MaxEntryBytes is the longest entry, in bytes.
	MaxEntryBytes = entryHeaderBytes + MaxSharedBytes + meta.MaxCommandBytes
	// MaxStateBytes bounds the state that is read from a snapshot, in bytes.
	MaxStateBytes = 768 << 20

	newSuffix = ".new" // of an incomplete file
)

var (
	entryMagic         = [4]byte{'S', 'C', 'R', 'E'}
	groupSnapshotMagic = [4]byte{'S', 'C', 'R', 'S'}
	memberMagic        = [4]byte{'S', 'C', 'R', 'M'}
	castagnoli         = crc32.MakeTable(crc32.Castagnoli)
)

// checksum returns the CRC-32C of the cluster's id followed by the parts.
func checksum(cluster scstore.ClusterID, parts ...[]byte) uint32 {
	sum := crc32.Checksum(cluster[:], castagnoli)
	for _, part := range parts {
		sum = crc32.Update(sum, castagnoli, part)
	}
	return sum
}

func isZero(b []byte) bool {
	return !slices.ContainsFunc(b, func(c byte) bool { return c != 0 })
}

// origin identifies one run of one host.
type origin [16]byte

// entry is the content of one entry in a group's log.
type entry struct {
	group    scstore.GroupID
	origin   origin
	sequence uint64
	commands []meta.Command
}

// encode returns the entry's encoding.
// Precondition: the commands are valid and within the limits.
func (e entry) encode(cluster scstore.ClusterID) []byte {
	invariant.Check(len(e.commands) > 0 && len(e.commands) <= MaxEntryCommands, "entry of %d commands", len(e.commands))
	b := slices.Concat(entryMagic[:], []byte{wireVersion, 0})
	b = binary.BigEndian.AppendUint16(b, uint16(len(e.commands)))
	b = binary.BigEndian.AppendUint64(b, uint64(e.group))
	b = append(b, e.origin[:]...)
	b = binary.BigEndian.AppendUint64(b, e.sequence)
	b = append(b, 0, 0, 0, 0)
	for _, c := range e.commands {
		b = c.AppendTo(b)
	}
	invariant.Check(len(b) <= MaxEntryBytes, "entry of %d bytes", len(b))
	binary.BigEndian.PutUint32(b[40:], entryChecksum(b, cluster))
	return b
}

func entryChecksum(b []byte, cluster scstore.ClusterID) uint32 {
	return checksum(cluster, b[:40], make([]byte, 4), b[entryHeaderBytes:])
}

// parseEntry parses a whole entry. Errors: ErrVersion for a format or a command of a newer
// release, ErrCorrupt.
func parseEntry(b []byte, cluster scstore.ClusterID) (entry, error) {
	if len(b) < entryHeaderBytes || len(b) > MaxEntryBytes || [4]byte(b) != entryMagic {
		return entry{}, fmt.Errorf("parse entry of %d bytes: no header: %w", len(b), scstore.ErrCorrupt)
	}
	if sum := entryChecksum(b, cluster); sum != binary.BigEndian.Uint32(b[40:]) {
		return entry{}, fmt.Errorf("parse entry: fails its checksum: %w", scstore.ErrCorrupt)
	}
	if b[4] != wireVersion {
		return entry{}, fmt.Errorf("parse entry: version %d, want %d: %w", b[4], wireVersion, scstore.ErrVersion)
	}
	count := int(binary.BigEndian.Uint16(b[6:]))
	if b[5] != 0 || count == 0 || count > MaxEntryCommands {
		return entry{}, fmt.Errorf("parse entry: bad header: %w", scstore.ErrCorrupt)
	}
	e := entry{
		group:    scstore.GroupID(binary.BigEndian.Uint64(b[8:])),
		origin:   origin(b[16:]),
		sequence: binary.BigEndian.Uint64(b[32:]),
	}
	rest := b[entryHeaderBytes:]
	for range count {
		c, after, err := meta.ParseCommand(rest)
		if err != nil {
			return entry{}, err
		}
		e.commands, rest = append(e.commands, c), after
	}
	if len(rest) > 0 {
		return entry{}, fmt.Errorf("parse entry: %d bytes too many: %w", len(rest), scstore.ErrCorrupt)
	}
	return e, nil
}

// groupSnapshot encodes a group's state after the last of these fingerprints. Equal histories
// have equal encodings.
func groupSnapshot(cluster scstore.ClusterID, group scstore.GroupID, fingerprints []Fingerprint, s *meta.State) []byte {
	b := make([]byte, groupSnapshotHeaderBytes, groupSnapshotHeaderBytes+len(fingerprints)*fingerprintBytes)
	for _, m := range fingerprints {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, m.Index), m.Digest)
	}
	b = s.AppendTo(b)
	header, body := b[:groupSnapshotHeaderBytes], b[groupSnapshotHeaderBytes:]
	length := len(body) - len(fingerprints)*fingerprintBytes
	invariant.Check(length <= MaxStateBytes && len(fingerprints) <= MaxFingerprints,
		"state of %d bytes, %d fingerprints", length, len(fingerprints))
	copy(header, groupSnapshotMagic[:])
	header[4] = wireVersion
	binary.BigEndian.PutUint64(header[8:], uint64(group))
	binary.BigEndian.PutUint64(header[16:], uint64(len(fingerprints)))
	binary.BigEndian.PutUint64(header[24:], uint64(length))
	binary.BigEndian.PutUint32(header[32:], checksum(cluster, body))
	binary.BigEndian.PutUint32(header[36:], checksum(cluster, header[:36]))
	return b
}

// parseGroupSnapshot parses a whole snapshot. Errors: ErrVersion, ErrCorrupt.
func parseGroupSnapshot(b []byte, cluster scstore.ClusterID) (scstore.GroupID, []Fingerprint, *meta.State, error) {
	fail := func(text string, err error) (scstore.GroupID, []Fingerprint, *meta.State, error) {
		return 0, nil, nil, fmt.Errorf("parse group snapshot: %s: %w", text, err)
	}
	if len(b) < groupSnapshotHeaderBytes || [4]byte(b) != groupSnapshotMagic {
		return fail("no header", scstore.ErrCorrupt)
	}
	if checksum(cluster, b[:36]) != binary.BigEndian.Uint32(b[36:]) {
		return fail("header fails its checksum", scstore.ErrCorrupt)
	}
	if b[4] != wireVersion {
		return fail(fmt.Sprintf("version %d, want %d", b[4], wireVersion), scstore.ErrVersion)
	}
	body, count, length := b[groupSnapshotHeaderBytes:], binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])
	if !isZero(b[5:8]) || length > MaxStateBytes || count > MaxFingerprints || length+count*fingerprintBytes != uint64(len(body)) {
		return fail("bad header", scstore.ErrCorrupt)
	}
	if checksum(cluster, body) != binary.BigEndian.Uint32(b[32:]) {
		return fail("state fails its checksum", scstore.ErrCorrupt)
	}
	fingerprints := make([]Fingerprint, count)
	for i := range fingerprints {
		at := body[i*fingerprintBytes:]
		fingerprints[i] = Fingerprint{Index: binary.BigEndian.Uint64(at), Digest: binary.BigEndian.Uint64(at[8:])}
		if fingerprints[i].Index == 0 || i > 0 && fingerprints[i].Index <= fingerprints[i-1].Index {
			return fail("fingerprints do not rise", scstore.ErrCorrupt)
		}
	}
	s, err := meta.ParseState(body[count*fingerprintBytes:])
	if err != nil {
		return fail("state", err)
	}
	return scstore.GroupID(binary.BigEndian.Uint64(b[8:])), fingerprints, s, nil
}

// member is the content of the member file.
type member struct {
	cluster scstore.ClusterID
	disk    scstore.StoreID
}

func (m member) encode() []byte {
	b := slices.Concat(memberMagic[:], []byte{wireVersion, 0, 0, 0}, m.cluster[:], m.disk[:])
	return binary.BigEndian.AppendUint32(b, checksum(m.cluster, b))
}

// parseMember parses a whole member file. Errors: ErrVersion, ErrCorrupt.
func parseMember(b []byte) (member, error) {
	if len(b) != memberBytes || [4]byte(b) != memberMagic {
		return member{}, fmt.Errorf("parse member file of %d bytes: no header: %w", len(b), scstore.ErrCorrupt)
	}
	m := member{cluster: scstore.ClusterID(b[8:]), disk: scstore.StoreID(b[24:])}
	if checksum(m.cluster, b[:40]) != binary.BigEndian.Uint32(b[40:]) {
		return member{}, fmt.Errorf("parse member file: fails its checksum: %w", scstore.ErrCorrupt)
	}
	if b[4] != wireVersion {
		return member{}, fmt.Errorf("parse member file: version %d, want %d: %w", b[4], wireVersion, scstore.ErrVersion)
	}
	if !isZero(b[5:8]) {
		return member{}, fmt.Errorf("parse member file: bad header: %w", scstore.ErrCorrupt)
	}
	return m, nil
}
