package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
)

// namesName is the file with the names of a host's volumes for doctor, which cannot ask the
// cluster. Nothing else needs it.
const namesName = "names.json"

// MaxNamesBytes limits the size of names.json.
const MaxNamesBytes = 64 << 20

// SaveNames writes the names of the volumes that have data on this host.
func (rs *records) SaveNames() error {
	here := map[scstore.VolumeID]bool{}
	for _, t := range rs.Blocks.Tables() {
		here[t.ID] = true
	}
	names := map[string]string{}
	places, err := rs.trash()
	if err != nil {
		return err
	}
	for id, name := range SavedNames(rs.Dir, rs.Logger) { // also of removed volumes that have data in the trash
		if here[id] || slices.ContainsFunc(places, func(p place) bool { return p.ID == id }) {
			names[id.String()] = name
		}
	}
	if err := rs.Tree.View(func(s *meta.State) {
		s.Files(func(path string, inode scstore.Inode) {
			if here[inode.ID] { // until its first name
				names[inode.ID.String()] = path
				delete(here, inode.ID)
			}
		})
	}); err != nil {
		return err
	}
	text, err := json.MarshalIndent(names, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", namesName, err)
	}
	return disk.ReplacePath(filepath.Join(rs.Dir, namesName), disk.Seal(append(text, '\n')))
}

// parseNames reads the output of SaveNames. Errors: ErrCorrupt.
func parseNames(sealed []byte) (map[string]string, error) {
	text, err := disk.Unseal(sealed)
	if err != nil {
		return nil, err
	}
	var names map[string]string
	if err := json.Unmarshal(text, &names); err != nil {
		return nil, fmt.Errorf("%v: %w", err, scstore.ErrCorrupt)
	}
	return names, nil
}

// SavedNames returns the saved names of volumes, by id.
func SavedNames(dir string, log *slog.Logger) map[scstore.VolumeID]string {
	names := map[scstore.VolumeID]string{}
	sealed, err := disk.ReadPath(filepath.Join(dir, namesName), MaxNamesBytes)
	var written map[string]string
	if err == nil {
		written, err = parseNames(sealed)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("no saved names: volumes are shown by their ids", "err", err)
	}
	for text, name := range written {
		var id scstore.VolumeID
		if id.UnmarshalText([]byte(text)) == nil {
			names[id] = name
		}
	}
	return names
}
