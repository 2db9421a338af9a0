package archive

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"scstore"
)

// The folders of a target. Each name in them is made of fixed-size records, in big-endian order and hexadecimal digits.
const (
	formatFolder   = "format/"  // VERSION-KEY, empty
	manifestFolder = "backups/" // SERIES/backupName
	packFolder     = "packs/"   // SERIES/PackID
	nameFolder     = "names/"   // nameMarker, empty
	useFolder      = "uses/"    // useMarker, empty
	ledgerFolder   = "ledgers/" // registers
	probeFolder    = "probes/"

	formatVersion = "1"
)

var formatPattern = regexp.MustCompile(`^` + formatFolder + `(\d{1,9})-([0-9a-f]{16})$`)

func (k keys) formatName() string { return formatFolder + formatVersion + "-" + k.id() }

func encodeName[T any](record T) string {
	b, _ := binary.Append(nil, binary.BigEndian, record) // all records have a fixed size
	return hex.EncodeToString(b)
}

// parseName reads the last part of a name. It returns false for the files of other programs.
func parseName[T any](name string) (record T, ok bool) {
	digits := name[strings.LastIndexByte(name, '/')+1:]
	if len(digits) != 2*binary.Size(record) || digits != strings.ToLower(digits) {
		return record, false
	}
	b, err := hex.DecodeString(digits)
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, &record)
	}
	return record, err == nil
}

func isNameOf[T any](name string) bool {
	_, is := parseName[T](name)
	return is
}

func unmarshalName[T any](text []byte, record *T) error {
	var ok bool
	if *record, ok = parseName[T](string(text)); !ok {
		return fmt.Errorf("%.40q is no %T: %w", text, *record, scstore.ErrCorrupt)
	}
	return nil
}

// SeriesID identifies a series.
type SeriesID [16]byte

// NewSeries returns a random id.
func NewSeries() (id SeriesID) {
	rand.Read(id[:])
	return id
}

func (id SeriesID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText is that of encoding.TextMarshaler.
func (id SeriesID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText is that of encoding.TextUnmarshaler.
func (id *SeriesID) UnmarshalText(text []byte) error { return unmarshalName(text, id) }

func (id SeriesID) in(folder string) string { return folder + id.String() + "/" }

// Session identifies backups that one process has made one after the other, without a failure. It is random and
// never stored for reuse, so no copy of a host can continue it.
type Session uint64

func newSession() Session {
	var b [8]byte
	rand.Read(b[:])
	return Session(binary.BigEndian.Uint64(b[:]) | 1)
}

// ID identifies a backup within its series. Its number is that of its parent plus one.
type ID struct {
	Session Session `json:"session,string"`
	Number  uint32  `json:"number"`
}

func compareIDs(a, b ID) int {
	return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.Number, b.Number))
}

// Attempt is a backup that may not have a manifest.
type Attempt struct {
	ID
	ParentSession Session // 0: it has no parent
}

func (at Attempt) parent() (id ID, has bool) {
	return ID{at.ParentSession, at.Number - 1}, at.ParentSession != 0
}

// PackID identifies a pack within its series.
type PackID struct {
	Attempt
	Index uint32
}

func (p PackID) name(series SeriesID) string { return series.in(packFolder) + encodeName(p) }

// labelHash stands for a Label.
type labelHash struct{ Name, Rest [8]byte }

// Stamp is what the name of a manifest says, so that backups can be listed and thinned without reading them.
type Stamp struct {
	Attempt
	AtMs    int64 // the moment of its content
	ClockMs int64 // as in meta.RestorePoint
	Label   labelHash
	Sum     Sum // of the manifest
}

// Backup identifies a manifest. The zero value is none.
type Backup struct {
	Series SeriesID
	Stamp
}

// Object returns the name of the manifest.
func (b Backup) Object() string { return b.Series.in(manifestFolder) + encodeName(b.Stamp) }

// ShortID is what people use to tell backups of the same name and time apart.
func (b Backup) ShortID() string { return hex.EncodeToString(b.Sum[:6]) }

// SharesShelf reports whether two backups have the same series and the same label.
func (b Backup) SharesShelf(other Backup) bool {
	return b.Series == other.Series && b.Label == other.Label
}

// FullID is the id of which nobody can forge a second backup, not even with the key.
func (b Backup) FullID() string { return hex.EncodeToString(b.Sum[:]) }

// HasID reports whether a text is the short id of a backup, its full id, or something between the two.
func (b Backup) HasID(id string) bool {
	return len(id) >= len(b.ShortID()) && strings.HasPrefix(b.FullID(), strings.ToLower(id))
}

// boundTo returns the text to which the manifest is bound, so that it cannot be given another name.
func (b Backup) boundTo() string {
	b.Sum = Sum{}
	return b.Object()
}

// MarshalText is that of encoding.TextMarshaler.
func (b Backup) MarshalText() ([]byte, error) { return []byte(encodeName(b)), nil }

// UnmarshalText is that of encoding.TextUnmarshaler.
func (b *Backup) UnmarshalText(text []byte) error { return unmarshalName(text, b) }

// nameMarker leads from a name to a series.
type nameMarker struct {
	Name   [8]byte
	Series SeriesID
}

// nameMarkers returns the markers for the name of a backup and for those of its disks, each with its hidden name. m may be nil.
func (a *Archive) nameMarkers(m *Manifest) map[string][8]byte {
	markers := map[string][8]byte{}
	if m == nil {
		return markers
	}
	for _, d := range append([]Disk{{Name: m.Name}}, m.Disks...) {
		if hidden := a.keys.hashLabel(Label{Name: d.Name}).Name; d.Name != "" {
			markers[nameFolder+encodeName(nameMarker{hidden, m.Backup.Series})] = hidden
		}
	}
	return markers
}

// useMarker announces that a backup and its descendants need a base.
type useMarker struct {
	Base, User SeriesID
	By         Attempt
}

func (u useMarker) name() string { return useFolder + encodeName(u) }
