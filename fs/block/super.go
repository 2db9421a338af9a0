package block

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"scstore"
	"scstore/fs/block/disk"
)

// The superblock is the file "store", one page, replaced whole at each open:
//
//	0   4  checksum of the page (pageSum)
//	4   4  magic "SCst"
//	8   2  version, 1
//	12  4  slots in a segment
//	16 16  store id
//	32  8  incarnation: one more at each open, durable before the first append
const (
	superName  = "store"
	superMagic = "SCst"

	// superVersion covers all files of the store. It is raised with any change that an
	// older scstore cannot read, and is checked before anything else is read.
	superVersion = 1
)

type superblock struct {
	id          scstore.StoreID
	slots       int
	incarnation uint64
}

func (b superblock) encode() []byte {
	page := make([]byte, scstore.BlockSize)
	copy(page[4:], superMagic)
	binary.BigEndian.PutUint16(page[8:], superVersion)
	binary.BigEndian.PutUint32(page[12:], uint32(b.slots))
	copy(page[16:], b.id[:])
	binary.BigEndian.PutUint64(page[32:], b.incarnation)
	binary.BigEndian.PutUint32(page, pageSum(b.id, page))
	return page
}

// parseSuperblock reads what encode wrote. Errors: ErrCorrupt, ErrVersion.
func parseSuperblock(page []byte) (superblock, error) {
	var b superblock
	if len(page) != scstore.BlockSize || string(page[4:8]) != superMagic {
		return b, fmt.Errorf("superblock: no magic: %w", scstore.ErrCorrupt)
	}
	copy(b.id[:], page[16:])
	if binary.BigEndian.Uint32(page) != pageSum(b.id, page) {
		return b, fmt.Errorf("superblock: checksum: %w", scstore.ErrCorrupt)
	}
	if version := binary.BigEndian.Uint16(page[8:]); version != superVersion {
		return b, scstore.Hint(fmt.Errorf("superblock: format version %d, this scstore knows %d: %w", version, superVersion, scstore.ErrVersion),
			"use the version of scstore that created this store")
	}
	b.slots = int(binary.BigEndian.Uint32(page[12:]))
	b.incarnation = binary.BigEndian.Uint64(page[32:])
	if b.slots < minSlots || b.slots > maxSlots {
		return b, fmt.Errorf("superblock: segments of %d slots: %w", b.slots, scstore.ErrCorrupt)
	}
	return b, nil
}

// openSuperblock reads the superblock, or creates one in a folder without segments, and
// makes the next incarnation durable. It rebuilds a missing or damaged superblock from the
// headers of the segments, which have the same information. It refuses a store with another
// id than o.StoreID, or with a lower incarnation than o.Incarnation, and changes nothing. A
// zero o.StoreID accepts any store; a new one gets a random id.
func openSuperblock(o Options) (superblock, error) {
	found, err := surveySegments(o.FS)
	if err != nil {
		return superblock{}, fmt.Errorf("open store: %w", err)
	}
	b, err := readSuperblock(o.FS)
	switch {
	case errors.Is(err, fs.ErrNotExist) && found.files == 0 && !o.MustExist:
		b = superblock{slots: o.SegmentSlots, id: o.StoreID}
		if b.id == (scstore.StoreID{}) {
			rand.Read(b.id[:])
		}
	case (errors.Is(err, fs.ErrNotExist) || errors.Is(err, scstore.ErrCorrupt)) && found.slots > 0:
		o.Logger.Warn("rebuilding the superblock from the segments", "err", err)
		b = found.superblock
	case errors.Is(err, fs.ErrNotExist):
		return b, scstore.Hint(fmt.Errorf("open store: the segments are gone, or cannot be read: %w", scstore.ErrCorrupt),
			"restore the segments of this store from a backup; nothing was changed")
	case errors.Is(err, scstore.ErrCorrupt):
		return b, scstore.Hint(fmt.Errorf("open store: %w", err),
			"restore the file %q in the segments directory from a backup; nothing was changed", superName)
	case err != nil:
		return b, err
	}
	if err := found.checkOwner(cmp.Or(o.StoreID, b.id), b.id); err != nil {
		return b, err
	}
	b.incarnation = max(b.incarnation, found.incarnation)
	if b.incarnation < o.Incarnation {
		return b, scstore.Hint(fmt.Errorf("open store: the segments are from an older copy: they were opened %d times, the newest state %d times: %w",
			b.incarnation, o.Incarnation, scstore.ErrCorrupt), "%s", o.OlderHint)
	}
	b.incarnation++
	return b, writeSuperblock(o.FS, b)
}

// checkOwner refuses the files of another store. want is the required id, super the
// superblock's. Errors: ErrInvalid.
func (s *survey) checkOwner(want, super scstore.StoreID) error {
	for _, other := range s.stores {
		if other.id != want {
			return scstore.Hint(fmt.Errorf("open store: the segments are those of store %s, not of %s: %s: %w", other.id, want, other.segment, scstore.ErrInvalid),
				"restore all segments from the same backup of this store; nothing was changed")
		}
	}
	switch {
	case super != want && len(s.stores) > 0:
		return scstore.Hint(fmt.Errorf("open store: the superblock is that of store %s, not of %s: %w", super, want, scstore.ErrInvalid),
			"move the file %q out of the segments directory: it is rebuilt at the next start; nothing was changed", superName)
	case super != want:
		return scstore.Hint(fmt.Errorf("open store: the segments are those of store %s, not of %s: %w", super, want, scstore.ErrInvalid),
			"restore these files from the same backup of this host; nothing was changed")
	}
	return nil
}

// survey is what the segments' headers say about their store.
type survey struct {
	superblock                // slots is 0 if no header is readable; incarnation is the highest found
	files      int            // with a segment's name
	stores     []segmentOwner // one for each store found
}

// segmentOwner is a store's id and a segment of it.
type segmentOwner struct {
	id      scstore.StoreID
	segment string
}

// surveySegments reads the first two pages of each segment.
func surveySegments(dir disk.FS) (survey, error) {
	var found survey
	names, err := dir.List()
	if err != nil {
		return found, err
	}
	page := make([]byte, scstore.BlockSize)
	for _, name := range names {
		if _, ok := parseSegmentName(name); !ok {
			continue
		}
		found.files++
		if err := found.read(dir, name, page); err != nil && !errors.Is(err, scstore.ErrCorrupt) {
			return found, fmt.Errorf("segment %s: %w", name, err)
		}
	}
	return found, nil
}

// read adds the headers of one segment.
func (s *survey) read(dir disk.FS, name string, page []byte) (err error) {
	f, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := readFull(f, page, 0); err != nil {
		return err
	}
	id := scstore.StoreID(page[16:32]) // the checksum is seeded with the id, so it confirms it
	h, err := parseSegmentHeader(page, id)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(s.stores, func(o segmentOwner) bool { return o.id == id }) {
		s.stores = append(s.stores, segmentOwner{id, name})
	}
	if s.slots == 0 {
		s.id, s.slots = id, h.slots
	}
	if s.id != id {
		return nil
	}
	s.incarnation = max(s.incarnation, h.incarnation)
	if err := readFull(f, page, scstore.BlockSize); err != nil {
		return err
	}
	if g, _, err := parseGroupHeader(page, id); err == nil && g.segment == h.id {
		s.incarnation = max(s.incarnation, g.incarnation)
	}
	return nil
}

// Identify returns the id of the store in dir, from the superblock or else the segments.
// Errors: ErrNotFound if there is no store; ErrCorrupt if no header is readable.
func Identify(dir disk.FS) (scstore.StoreID, error) {
	b, err := readSuperblock(dir)
	if err == nil {
		return b.id, nil
	}
	missing := errors.Is(err, fs.ErrNotExist)
	if !missing && !errors.Is(err, scstore.ErrCorrupt) {
		return scstore.StoreID{}, err
	}
	found, err := surveySegments(dir)
	switch {
	case err != nil:
		return scstore.StoreID{}, err
	case found.slots > 0:
		return found.id, nil
	case missing && found.files == 0:
		return scstore.StoreID{}, fmt.Errorf("segments: %w", scstore.ErrNotFound)
	}
	return scstore.StoreID{}, fmt.Errorf("no header of %d segments can be read: %w", found.files, scstore.ErrCorrupt)
}

func readSuperblock(dir disk.FS) (b superblock, err error) {
	f, err := dir.Open(superName)
	if err != nil {
		return b, fmt.Errorf("open superblock: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	page := make([]byte, scstore.BlockSize)
	if err := readFull(f, page, 0); err != nil {
		return b, fmt.Errorf("read superblock: %w", err)
	}
	return parseSuperblock(page)
}

// CheckSuperblock verifies the superblock in dir. Errors: fs.ErrNotExist, ErrCorrupt,
// ErrVersion.
func CheckSuperblock(dir disk.FS) error {
	_, err := readSuperblock(dir)
	return err
}

func writeSuperblock(dir disk.FS, b superblock) error {
	if err := disk.Replace(dir, superName, b.encode()); err != nil {
		return fmt.Errorf("write superblock: %w", err)
	}
	return nil
}
