package volumes

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"scstore"
	"scstore/fs/block/disk"
)

const (
	// stopsName is the folder, in the store's, with a stopsFile for each libvirt domain.
	stopsName = "stops"
	// MaxStopsBytes limits such a file. Beyond it the oldest stops are forgotten, and their memory is refused.
	MaxStopsBytes = 16 << 10
	// MaxStoppedDomains limits the files. Beyond it the one that was not used for longest is removed.
	MaxStoppedDomains = 4096
)

// stop says what the disks of a domain had when one of its runs ended. It is stored as JSON, so the names of its fields
// there must not change.
type stop struct {
	Run   uint64        `json:"run"`
	Disks []stoppedDisk `json:"disks"`
}

type stoppedDisk struct {
	ID    scstore.VolumeID `json:"id"`
	Index int              `json:"index"` // among the domain's disks, whose names may have been swapped since
	At    scstore.Position `json:"at"`
}

// stops has the newest one first.
type stops []stop

// parseStops returns none for a text that is damaged.
func parseStops(text string) (list stops) {
	if json.Unmarshal([]byte(text), &list) != nil {
		return nil
	}
	return list
}

// text returns the stored form of as many stops as fit.
func (list stops) text(maxBytes int) string {
	for ; ; list = list[:len(list)-1] {
		if text, _ := json.Marshal(list); len(text) <= maxBytes { // it has only numbers and ids
			return string(text)
		}
	}
}

func (list stops) of(run uint64) (stop, bool) {
	if i := slices.IndexFunc(list, func(s stop) bool { return s.Run == run }); i >= 0 {
		return list[i], true
	}
	return stop{}, false
}

func (list stops) with(newest stop) stops {
	return append(stops{newest}, slices.DeleteFunc(slices.Clone(list), func(s stop) bool { return s.Run == newest.Run })...)
}

// stopsFile is the path of a file with stops.
type stopsFile string

func (f stopsFile) read() stops {
	sealed, _ := disk.ReadPath(string(f), 2*MaxStopsBytes) // a file that is missing or damaged proves nothing
	text, _ := disk.Unseal(sealed)
	return parseStops(string(text))
}

func (f stopsFile) write(list stops) error {
	dir := filepath.Dir(string(f))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := disk.ReplacePath(string(f), disk.Seal([]byte(list.text(MaxStopsBytes)+"\n"))); err != nil {
		return err
	}
	files, err := os.ReadDir(dir)
	if len(files) <= MaxStoppedDomains {
		return err
	}
	modified := func(e fs.DirEntry) (at time.Time) {
		if info, err := e.Info(); err == nil {
			at = info.ModTime()
		}
		return at
	}
	oldest := slices.MinFunc(files, func(a, b fs.DirEntry) int { return modified(a).Compare(modified(b)) })
	return os.Remove(filepath.Join(dir, oldest.Name()))
}
