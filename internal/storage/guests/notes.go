package guests

import (
	"encoding/json"
	"fmt"

	"scstore/internal/base/shell"
)

// The host of a guest writes these notes into the settings of a volume, so that every host knows them, also after the
// loss of that one. They are stored as JSON, so the names of their fields there must not change.

// Bypass says that a libvirt domain writes to an overlay, and only reads the volume beneath it.
type Bypass struct {
	Domain  string `json:"domain"`
	UUID    string `json:"uuid"`
	Disk    string `json:"disk"` // as the domain calls it, such as vda
	Overlay string `json:"overlay"`
	Host    string `json:"host"`
}

// String describes it in a sentence.
func (b Bypass) String() string {
	return fmt.Sprintf("libvirt domain %q at host %s writes to %q instead of the volume, so no copy, snapshot or backup has its writes", b.Domain, b.Host, b.Overlay)
}

// Remedy says how the writes get into the volume.
func (b Bypass) Remedy() string {
	return fmt.Sprintf("merge the file into the volume while the domain runs: virsh blockcommit %s %s --active --pivot", shell.Operand(b.Domain), shell.Operand(b.Disk))
}

// Apart says that the copies of a guest's disks can be from different moments.
type Apart struct {
	Guest string `json:"guest"`
	Why   string `json:"why"`
	// Remedy is empty if somebody has given the disks different placements. That is a decision, and not a problem.
	Remedy string `json:"remedy,omitempty"`
}

// ParseNote reads a note, and reports whether there is one.
func ParseNote[T Bypass | Apart](text string) (note T, ok bool) {
	ok = text != "" && json.Unmarshal([]byte(text), &note) == nil
	return note, ok
}

// NoteText returns the stored form of a note, which is empty for nil.
func NoteText[T Bypass | Apart](note *T) string {
	if note == nil {
		return ""
	}
	text, _ := json.Marshal(note) // it has only texts
	return string(text)
}
