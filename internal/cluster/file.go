package cluster

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/propagate/quicnet/authority"
)

// placeFormat is the version of cluster.json that this program reads and writes.
const placeFormat = 1

// maxPlaceBytes bounds cluster.json.
const maxPlaceBytes = 16 << 20

// stage is this host's progress into a cluster.
type stage string

const (
	stageNew     stage = "new"     // it creates a cluster: the log may be created
	stageJoining stage = "joining" // it was admitted to one: the log may be joined
	stageMember  stage = "member"  // it has its log
)

// place is the content of cluster.json.
type place struct {
	Format      int          `json:"format"` // placeFormat; others are refused
	Number      uint64       `json:"number"` // grows with each write: the file with the higher number counts
	Stage       stage        `json:"stage"`
	Cluster     id           `json:"cluster"`
	Incarnation uint64       `json:"incarnation"`
	Disk        id           `json:"disk"`
	Site        meta.SiteID  `json:"site"`
	Host        string       `json:"host"`
	Witness     bool         `json:"witness,omitempty"`    // it has no volumes
	Listen      string       `json:"listen,omitempty"`     // empty: no port
	Advertise   []string     `json:"advertise,omitempty"`  // addresses at which others find this host, the likeliest first
	Advertised  bool         `json:"advertised,omitempty"` // chosen by a user: Advertise does not change
	Seen        string       `json:"seen,omitempty"`       // the IP address from which it joined, as seen by other hosts
	Boot        bootFacts    `json:"boot"`
	Groups      []groupFacts `json:"groups"` // all, ascending
	Known       known        `json:"known"`
}

// bootFacts is the latest start; see meta.Boot.
type bootFacts struct {
	N     uint64 `json:"n"`
	Nonce id     `json:"nonce"`
}

// groupFacts is this host's replica of a group; see consensus.Group.
type groupFacts struct {
	Group     meta.GroupID `json:"group"`
	Replica   uint64       `json:"replica"`
	NonVoting bool         `json:"non_voting,omitempty"` // it joined without a vote, even if it has one now
	Alone     bool         `json:"alone,omitempty"`      // the only voter
	Rejoins   bool         `json:"rejoins,omitempty"`    // it replaces a replica that lost its vote, and may have no log yet
	End       uint64       `json:"end,omitempty"`        // index that the log had reached at the last clean stop
}

// known is what this host knew about the others when it last saved it. A restart finds them
// with it.
type known struct {
	Applied uint64      `json:"applied"` // of the namespace's state at that time
	Hosts   []knownHost `json:"hosts,omitempty"`
}

// knownHost is another host, or this one.
type knownHost struct {
	Disk      meta.DiskID `json:"disk"`
	Name      string      `json:"name"`
	Site      meta.SiteID `json:"site"`
	Joining   bool        `json:"joining,omitempty"`
	Removed   bool        `json:"removed,omitempty"`
	Voter     bool        `json:"voter,omitempty"`
	Boots     uint64      `json:"boots,omitempty"`
	Addresses []string    `json:"addresses,omitempty"`
}

// id is 16 bytes in the form of 32 hexadecimal digits.
type id [16]byte

// MarshalText encodes the id, for JSON.
func (i id) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(i[:])), nil }

// UnmarshalText parses the text of MarshalText. Errors: ErrInvalid.
func (i *id) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil || len(b) != len(i) {
		return fmt.Errorf("id %.64q: want %d hexadecimal digits: %w", text, 2*len(i), scstore.ErrInvalid)
	}
	*i = id(b)
	return nil
}

// Exists reports whether the folder has any of the files of a cluster's member, even if it
// did not finish joining.
func Exists(dir string) (bool, error) {
	for _, name := range []string{placeName, placeCopyName, filepath.Join(keysName, authority.HostFile), raftName} {
		_, err := os.Stat(filepath.Join(dir, name))
		switch {
		case err == nil:
			return true, nil
		case !errors.Is(err, fs.ErrNotExist):
			return false, fmt.Errorf("look for %s: %w", name, err)
		}
	}
	return false, nil
}

// parsePlace parses cluster.json. Errors: ErrVersion, ErrCorrupt.
func parsePlace(sealed []byte) (place, error) {
	var p place
	var head struct{ Format int }
	text, err := disk.Unseal(sealed)
	if err == nil {
		err = json.Unmarshal(text, &head)
	}
	switch {
	case errors.Is(err, scstore.ErrCorrupt):
		return place{}, err
	case err != nil:
		return place{}, fmt.Errorf("not what scstore wrote: %v: %w", err, scstore.ErrCorrupt)
	}
	if head.Format > placeFormat {
		err := fmt.Errorf("format %d, this program reads %d: %w", head.Format, placeFormat, scstore.ErrVersion)
		return place{}, scstore.Hint(err, "start the version of scstore that the other hosts run")
	}
	if err := json.Unmarshal(text, &p); err != nil {
		return place{}, fmt.Errorf("not what scstore wrote: %v: %w", err, scstore.ErrCorrupt)
	}
	if what := p.fault(); what != "" {
		return place{}, fmt.Errorf("%s: %w", what, scstore.ErrCorrupt)
	}
	return p, nil
}

// fault returns the first problem with a parsed file, or "".
func (p *place) fault() string {
	switch {
	case p.Format != placeFormat:
		return fmt.Sprintf("format %d, want %d", p.Format, placeFormat)
	case p.Stage != stageNew && p.Stage != stageJoining && p.Stage != stageMember:
		return fmt.Sprintf("unknown stage %q", p.Stage)
	case p.Cluster == (id{}) || p.Disk == (id{}) || p.Incarnation == 0:
		return "no cluster or disk"
	case checkSite(p.Site) != nil || p.Host == "":
		return "no site or host"
	}
	if !slices.EqualFunc(p.Groups, groupIDs(), func(f groupFacts, g meta.GroupID) bool { return f.Group == g && f.Replica > 0 }) {
		return "not the groups of a cluster"
	}
	return ""
}

// encode returns the file's text.
func (p *place) encode() ([]byte, error) {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", placeName, err)
	}
	return disk.Seal(append(text, '\n')), nil
}

// placeFile is cluster.json and its copy. Their content must neither be lost nor get older:
// the other hosts refuse a start whose number was used before. So there are two files,
// written one after the other, and the higher number counts.
type placeFile struct {
	dir string

	mu  sync.Mutex
	now place // Format is 0 while there is no file
}

// placeNames are the two files, in the order in which they are written.
var placeNames = []string{placeName, placeCopyName}

// readPlace reads one of the two files. Errors: fs.ErrNotExist, ErrVersion, ErrCorrupt;
// ErrInvalid if it belongs to another disk.
func readPlace(dir, name string, store scstore.StoreID) (place, error) {
	path := filepath.Join(dir, name)
	text, err := disk.ReadPath(path, maxPlaceBytes)
	if err != nil {
		return place{}, fmt.Errorf("read %q: %w", path, err)
	}
	p, err := parsePlace(text)
	if err != nil {
		return place{}, fmt.Errorf("read %q: %w", path, err)
	}
	if p.Disk != id(store) {
		return place{}, scstore.Hint(fmt.Errorf("%q is of disk %s, the store is %s: %w", path, meta.ClusterID(p.Disk), store, scstore.ErrInvalid),
			"move this file away, and the host will use its second copy; nothing was changed")
	}
	return p, nil
}

// openPlace reads the files, if there are any. A file that is missing, damaged or older is
// rewritten with the next change, which each start makes. Errors: ErrVersion, ErrCorrupt,
// ErrInvalid as readPlace.
func openPlace(dir string, store scstore.StoreID, log *slog.Logger) (*placeFile, error) {
	f := &placeFile{dir: dir}
	var bad error
	for _, name := range placeNames {
		p, err := readPlace(dir, name, store)
		switch {
		case err == nil && p.Number > f.now.Number:
			f.now = p
		case err == nil, errors.Is(err, fs.ErrNotExist):
		case errors.Is(err, scstore.ErrCorrupt):
			bad = err
		default:
			return nil, err
		}
	}
	if bad == nil {
		return f, nil
	}
	if f.now.Format == 0 {
		return nil, scstore.Hint(bad, "restore the file to its state when this host last stopped; nothing was changed")
	}
	log.Warn("restoring a damaged file from its copy", "err", bad)
	return f, nil
}

// get returns the file's content. Do not change its lists.
func (f *placeFile) get() place {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

// exists reports whether there is a file.
func (f *placeFile) exists() bool { return f.get().Format > 0 }

// change replaces the file's content with the result of edit. edit must replace lists
// instead of modifying them.
//
// Durability: the new content is on stable storage when change returns.
func (f *placeFile) change(edit func(*place)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.now
	edit(&next)
	next.Format, next.Number = placeFormat, f.now.Number+1
	text, err := next.encode()
	if err != nil {
		return err
	}
	for _, name := range placeNames {
		if err := disk.ReplacePath(filepath.Join(f.dir, name), text); err != nil {
			return fmt.Errorf("write what this host knows of its cluster: %w", err)
		}
	}
	f.now = next
	return nil
}

// setGroup replaces the facts about one group.
func (f *placeFile) setGroup(facts groupFacts) error {
	return f.change(func(p *place) {
		p.Groups = slices.Clone(p.Groups)
		p.Groups[slices.Index(groupIDs(), facts.Group)] = facts
	})
}

// setAlone records whether this host is a group's only voter. It writes nothing if that is
// unchanged.
func (f *placeFile) setAlone(g meta.GroupID, alone bool) error {
	groups := slices.Clone(f.get().Groups)
	i := slices.IndexFunc(groups, func(facts groupFacts) bool { return facts.Group == g })
	if i < 0 || groups[i].NonVoting || groups[i].Alone == alone { // such a replica does not need to elect itself at once
		return nil
	}
	return f.change(func(p *place) {
		p.Groups = slices.Clone(p.Groups)
		p.Groups[i].Alone = alone && !p.Groups[i].NonVoting // it may have lost its vote meanwhile
	})
}
