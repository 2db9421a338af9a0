package block

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"golang.org/x/sync/errgroup"

	"scstore"
)

// Notes are short texts that the store's user keeps beside the tables, one for each volume
// id, whether or not a table has that id. They are in the same log as the tables, so
// neither can be lost, damaged or restored without the other.
//
// All notes are blocks of one hidden table, which Tables does not list. Each note has a
// place of two halves. A new text overwrites the older half, and the valid half with the
// higher number counts: a crash leaves the old text or the new one.
//
// A half:
//
//	0     4  checksum of all that follows: CRC-32C
//	4     4  magic "SCnt"
//	8    16  id
//	24    8  number; the second text of a note is number 2
//	32    4  length of the text
//	36   28  zero
//	64       the text
const (
	// MaxNotes bounds the notes of one store.
	MaxNotes = 1 << 19
	// MaxNoteBytes bounds one text.
	MaxNoteBytes = noteHalfBlocks*scstore.BlockSize - noteHeaderSize

	noteMagic      = "SCnt"
	noteHeaderSize = 64
	noteHalfBlocks = 32
	noteBlocks     = 2 * noteHalfBlocks
	noteExtents    = 1024 // listed at a time
	noteBatch      = 256  // places that one of the readers reads in a row
	noteReaders    = 16   // at the same time: a disk serves many reads together
)

// notesID is the id of the hidden table.
var notesID = scstore.VolumeID([]byte("scstore notes\x00\x00\x01"))

// Note is the content of one note.
type Note struct {
	ID   scstore.VolumeID // zero if no half can be read
	Text []byte           // the latest readable text; nil: none
	// Doubt: a half is damaged, so Text may not be the latest.
	Doubt bool
}

// notePlace locates a note.
type notePlace struct {
	place  uint64
	number uint64 // of the latest text; 0: none yet
}

// half returns the first block of the half for the text with this number.
func (p notePlace) half(number uint64) scstore.BlockIndex {
	return scstore.BlockIndex(p.place*noteBlocks + number%2*noteHalfBlocks)
}

// encodeNote returns a half as whole blocks.
func encodeNote(id scstore.VolumeID, number uint64, text []byte) []byte {
	size := (noteHeaderSize + len(text) + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize
	b := make([]byte, size)
	copy(b[4:], noteMagic)
	copy(b[8:], id[:])
	binary.BigEndian.PutUint64(b[24:], number)
	binary.BigEndian.PutUint32(b[32:], uint32(len(text)))
	copy(b[noteHeaderSize:], text)
	binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:noteHeaderSize+len(text)], castagnoli))
	return b
}

// noteLength returns the length of a half in bytes, from its first block. Errors:
// ErrCorrupt.
func noteLength(first []byte) (int, error) {
	if len(first) < noteHeaderSize || string(first[4:8]) != noteMagic {
		return 0, fmt.Errorf("note: no magic: %w", scstore.ErrCorrupt)
	}
	n := binary.BigEndian.Uint32(first[32:])
	if n > MaxNoteBytes {
		return 0, fmt.Errorf("note of %d bytes: %w", n, scstore.ErrCorrupt)
	}
	return noteHeaderSize + int(n), nil
}

// parseNote decodes a half. Errors: ErrCorrupt.
func parseNote(b []byte) (id scstore.VolumeID, number uint64, text []byte, err error) {
	n, err := noteLength(b)
	switch {
	case err != nil:
		return id, 0, nil, err
	case len(b) < n || binary.BigEndian.Uint32(b) != crc32.Checksum(b[4:n], castagnoli):
		return id, 0, nil, fmt.Errorf("note: checksum: %w", scstore.ErrCorrupt)
	}
	number = binary.BigEndian.Uint64(b[24:])
	if copy(id[:], b[8:]); id.IsZero() || number == 0 || !isZero(b[36:noteHeaderSize]) {
		return id, 0, nil, fmt.Errorf("note of %s, number %d: %w", id, number, scstore.ErrCorrupt)
	}
	return id, number, slices.Clone(b[noteHeaderSize:n]), nil
}

// PutNote replaces the note of an id. It may use the space that guests must leave free.
// Durability: durable when it returns, with everything written before. Errors: ErrInvalid
// for a text longer than MaxNoteBytes, ErrNoSpace, ErrPoisoned.
func (s *Store) PutNote(id scstore.VolumeID, text []byte) error {
	if err := s.AppendNote(id, text); err != nil {
		return err
	}
	return s.Sync()
}

// AppendNote is PutNote without the sync. A crash leaves a prefix of the log: if anything that is written later
// survives, so does the note, and if the note survives, so does everything before it.
func (s *Store) AppendNote(id scstore.VolumeID, text []byte) error {
	if len(text) > MaxNoteBytes || id.IsZero() {
		return fmt.Errorf("note of volume %s: %d bytes, at most %d: %w", id, len(text), MaxNoteBytes, scstore.ErrInvalid)
	}
	if err := s.writeNote(id, text); err != nil {
		return fmt.Errorf("note of volume %s: %w", id, err)
	}
	return nil
}

// writeNote overwrites the half that does not have the latest text.
func (s *Store) writeNote(id scstore.VolumeID, text []byte) error {
	s.noteMu.Lock()
	defer s.noteMu.Unlock()
	if err := s.knowNotes(); err != nil {
		return err
	}
	t, err := s.noteTable()
	if err != nil {
		return err
	}
	p, known := s.notes[id]
	if !known {
		if p.place, err = s.freePlace(); err != nil {
			return err
		}
	}
	b := encodeNote(id, p.number+1, text)
	r := record{kind: recordData, table: t.no, first: uint64(p.half(p.number + 1)), count: uint64(len(b)) / scstore.BlockSize}
	s.logMu.Lock()
	err = s.appendLocked(r, b, reserveCleaner, t.admit)
	s.logMu.Unlock()
	if err != nil {
		return err
	}
	p.number++
	s.notes[id], s.places[p.place] = p, true
	return nil
}

// noteTable returns the hidden table and creates it if necessary. noteMu is held.
func (s *Store) noteTable() (*Table, error) {
	t, err := s.Table(notesID)
	if errors.Is(err, scstore.ErrNotFound) {
		t, err = s.Create(CreateOptions{ID: notesID, SizeBytes: MaxNotes * noteBlocks * scstore.BlockSize})
	}
	return t, err
}

// freePlace returns the first unused place. noteMu is held.
func (s *Store) freePlace() (uint64, error) {
	for s.places[s.fullBelow] {
		s.fullBelow++
	}
	if s.fullBelow >= MaxNotes {
		return 0, fmt.Errorf("%d notes: %w", len(s.places), scstore.ErrNoSpace)
	}
	return s.fullBelow, nil
}

// DropNote removes the note of an id, durably. It succeeds if there is no note. Errors:
// ErrPoisoned.
func (s *Store) DropNote(id scstore.VolumeID) error {
	s.noteMu.Lock()
	err := s.knowNotes()
	if p, known := s.notes[id]; known {
		var t *Table
		if t, err = s.Table(notesID); err == nil {
			err = t.ZeroBlocks(scstore.Extent{First: scstore.BlockIndex(p.place * noteBlocks), Count: noteBlocks}, true)
		}
		if err == nil {
			delete(s.notes, id)
			delete(s.places, p.place)
			s.fullBelow = min(s.fullBelow, p.place)
		}
	}
	s.noteMu.Unlock()
	if err != nil {
		return fmt.Errorf("remove the note of volume %s: %w", id, err)
	}
	return s.Sync()
}

// Notes returns all notes, in no order. A damaged one has Doubt set and is not an error.
// Errors: those of reading.
func (s *Store) Notes(ctx context.Context) ([]Note, error) {
	s.noteMu.Lock()
	defer s.noteMu.Unlock()
	return s.findNotes(ctx)
}

// findNotes reads all notes and learns their places. The first call that needs a place does
// this, so a start reads each note once. noteMu is held.
func (s *Store) findNotes(ctx context.Context) (list []Note, err error) {
	var places []uint64
	t, err := s.Table(notesID)
	if err == nil {
		places, err = t.writtenPlaces(ctx)
	}
	switch {
	case errors.Is(err, scstore.ErrCorrupt):
		s.logger.Error("the list of notes is unreadable", "err", err)
		list = []Note{{Doubt: true}}
	case err != nil && !errors.Is(err, scstore.ErrNotFound): // then there are no notes yet
		return nil, fmt.Errorf("read the notes: %w", err)
	}
	found := make([]foundNote, len(places))
	var readers errgroup.Group
	readers.SetLimit(noteReaders)
	for from := 0; from < len(places); from += noteBatch {
		readers.Go(func() error {
			to := min(from+noteBatch, len(places))
			return t.readNotes(ctx, places[from:to], found[from:to])
		})
	}
	if err := readers.Wait(); err != nil {
		return nil, fmt.Errorf("read the notes: %w", err)
	}
	s.notes, s.places, s.fullBelow = map[scstore.VolumeID]notePlace{}, map[uint64]bool{}, 0
	for _, n := range found {
		if !n.used {
			continue
		}
		list = append(list, n.Note)
		s.places[n.at.place] = true
		if !n.ID.IsZero() {
			s.notes[n.ID] = n.at
		}
	}
	return list, nil
}

// knowNotes makes sure that the places of the notes are known. noteMu is held.
func (s *Store) knowNotes() error {
	if s.notes != nil {
		return nil
	}
	_, err := s.findNotes(context.Background())
	return err
}

// writtenPlaces lists the places with at least one written block.
func (t *Table) writtenPlaces(ctx context.Context) (places []uint64, err error) {
	for start := scstore.BlockIndex(0); ; {
		extents, err := t.Changed(ctx, scstore.Tag{}, scstore.Tag{}, start, noteExtents)
		if err != nil {
			return nil, err
		}
		for _, e := range extents {
			for p := uint64(e.First) / noteBlocks; p*noteBlocks < uint64(e.End()); p++ {
				if n := len(places); n == 0 || places[n-1] != p {
					places = append(places, p)
				}
			}
		}
		if len(extents) < noteExtents {
			return places, nil
		}
		start = extents[len(extents)-1].End()
	}
}

// foundNote is what a place holds.
type foundNote struct {
	Note
	at   notePlace
	used bool // at least one half has a text or is damaged
}

// readNotes reads the notes of some places.
func (t *Table) readNotes(ctx context.Context, places []uint64, found []foundNote) error {
	buf := make([]byte, scstore.BlockSize)
	for i, place := range places {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := t.readNote(place, &found[i], buf); err != nil {
			return err
		}
	}
	return nil
}

// readNote reads both halves of a place. buf has one block, for any use.
func (t *Table) readNote(place uint64, n *foundNote, buf []byte) error {
	n.at.place = place
	for half := range uint64(2) {
		b, written, err := t.readHalf(n.at.half(half), buf)
		if errors.Is(err, scstore.ErrCorrupt) {
			n.Doubt, n.used = true, true
			continue
		}
		if err != nil {
			return err
		}
		if !written {
			continue
		}
		// The log verifies each block, so a half that does not parse was torn by a crash.
		id, number, text, err := parseNote(b)
		if err == nil && number > n.at.number {
			n.ID, n.Text, n.at.number = id, text, number
		}
		n.used = n.used || err == nil
	}
	return nil
}

// readHalf returns the written blocks of a half; one block is returned in buf.
func (t *Table) readHalf(first scstore.BlockIndex, buf []byte) (b []byte, written bool, err error) {
	gaps, _, err := t.ReadBlocks(first, buf, nil, false)
	if err != nil || len(gaps) > 0 {
		return nil, false, err
	}
	n, err := noteLength(buf)
	if err != nil || n <= len(buf) {
		return buf, true, nil // parseNote reports the error
	}
	b = make([]byte, (n+scstore.BlockSize-1)/scstore.BlockSize*scstore.BlockSize)
	_, _, err = t.ReadBlocks(first, b, nil, false)
	return b, true, err
}

// verifyNotes reads the blocks of the notes. Damage lists the failures afterwards.
func (s *Store) verifyNotes(ctx context.Context, rep *Report) error {
	t, err := s.Table(notesID)
	if err != nil {
		return nil
	}
	places, err := t.writtenPlaces(ctx)
	if err != nil {
		rep.Corrupt++
		return ctx.Err()
	}
	head, c := &View{table: t, gen: headGen}, newCheck(Checking{Progress: func(int64) {}})
	defer func() { rep.add(c.Report) }()
	for _, place := range places {
		e := scstore.Extent{First: scstore.BlockIndex(place * noteBlocks), Count: noteBlocks}
		if err := head.verifyPieces(ctx, e, c); err != nil {
			return err
		}
	}
	return nil
}
