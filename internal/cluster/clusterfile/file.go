// Package clusterfile is the file cluster.json and its copy: this host's identity, its replica ids, and what it last knew about the
// other hosts.
//
// Invariants:
//
//   - File.Get returns only what Open has read, or what both files have held on stable storage.
//   - Each write has a higher number than the one before, and Open takes the intact file with the higher number. So the loss of one
//     file never sets the content back.
//   - A file of another disk or of a later format is refused, and is not overwritten.
//
// Concurrency: a File is safe for concurrent use. File.mu is held during file I/O, and while the edit of File.Change runs.
package clusterfile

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
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/cluster/groups"
)

// Format is the version of cluster.json that this program reads and writes.
const Format = 1

// The names of the two files in a store's folder.
const (
	Name     = "cluster.json"
	CopyName = "cluster.copy.json"
)

// maxBytes bounds cluster.json.
const maxBytes = 16 << 20

// Stage is this host's progress into a cluster.
type Stage string

// The stages.
const (
	StageNew     Stage = "new"     // it creates a cluster: the log may be created
	StageJoining Stage = "joining" // it was admitted to one: the log may be joined
	StageMember  Stage = "member"  // it has its log
)

// Content is the content of cluster.json.
type Content struct {
	Format      int         `json:"format"` // Format; others are refused
	Number      uint64      `json:"number"` // grows with each write: the file with the higher number counts
	Stage       Stage       `json:"stage"`
	Cluster     ID          `json:"cluster"`
	Incarnation uint64      `json:"incarnation"`
	Disk        ID          `json:"disk"`
	Site        meta.SiteID `json:"site"`
	Host        string      `json:"host"`
	Witness     bool        `json:"witness,omitempty"`    // it has no volumes
	Listen      string      `json:"listen,omitempty"`     // empty: no port
	Advertise   []string    `json:"advertise,omitempty"`  // addresses at which others find this host, the likeliest first
	Advertised  bool        `json:"advertised,omitempty"` // chosen by a user: Advertise does not change
	Seen        string      `json:"seen,omitempty"`       // the IP address from which it joined, as seen by other hosts
	Token       string      `json:"token,omitempty"`      // the id of the last join token that the cluster has answered
	Boot        Boot        `json:"boot"`
	Groups      []Group     `json:"groups"` // all, ascending
	Known       Known       `json:"known"`
}

// Boot is the latest start; see meta.Boot.
type Boot struct {
	N     uint64 `json:"n"`
	Nonce ID     `json:"nonce"`
}

// Group is this host's replica of a group; see consensus.Group.
type Group struct {
	Group     meta.GroupID `json:"group"`
	Replica   uint64       `json:"replica"`
	NonVoting bool         `json:"non_voting,omitempty"` // it joined without a vote, even if it has one now
	Alone     bool         `json:"alone,omitempty"`      // the only voter
	Rejoins   bool         `json:"rejoins,omitempty"`    // it replaces a replica that lost its vote, and may have no log yet
	End       uint64       `json:"end,omitempty"`        // index that the log had reached at the last clean stop
}

// Known is what this host knew about the others when it last saved it. A restart finds them
// with it.
type Known struct {
	Applied uint64      `json:"applied"` // of the namespace's state at that time
	Hosts   []KnownHost `json:"hosts,omitempty"`
}

// Merge returns the newer of two lists. If that is the one told to a joining host, it gains the removed hosts, which it lacks.
func (k Known) Merge(told Known) Known {
	if told.Applied <= k.Applied {
		return k
	}
	removed := slices.DeleteFunc(slices.Clone(k.Hosts), func(h KnownHost) bool { return !h.Removed })
	return Known{Applied: told.Applied, Hosts: slices.Concat(told.Hosts, removed)}
}

// KnownHost is another host, or this one.
type KnownHost struct {
	Disk      meta.HostID `json:"disk"`
	Name      string      `json:"name"`
	Site      meta.SiteID `json:"site"`
	Joining   bool        `json:"joining,omitempty"`
	Removed   bool        `json:"removed,omitempty"`
	Voter     bool        `json:"voter,omitempty"`
	Boots     uint64      `json:"boots,omitempty"`
	Addresses []string    `json:"addresses,omitempty"`

	Fingerprint Fingerprint `json:"fingerprint,omitzero"`
}

// Fingerprint is a meta.Fingerprint in the form of hexadecimal digits.
type Fingerprint meta.Fingerprint

// MarshalText encodes the fingerprint, for JSON.
func (f Fingerprint) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, f[:]), nil }

// UnmarshalText parses the text of MarshalText. Errors: ErrInvalid.
func (f *Fingerprint) UnmarshalText(text []byte) error { return parseHex(f[:], text) }

// ID is 16 bytes in the form of 32 hexadecimal digits.
type ID [16]byte

// MarshalText encodes the id, for JSON.
func (i ID) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(i[:])), nil }

// UnmarshalText parses the text of MarshalText. Errors: ErrInvalid.
func (i *ID) UnmarshalText(text []byte) error { return parseHex(i[:], text) }

func parseHex(into, text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil || len(b) != len(into) {
		return fmt.Errorf("id %.64q: want %d hexadecimal digits: %w", text, 2*len(into), scstore.ErrInvalid)
	}
	copy(into, b)
	return nil
}

// Parse parses cluster.json. Errors: ErrVersion, ErrCorrupt.
func Parse(sealed []byte) (Content, error) {
	var p Content
	var head struct{ Format int }
	text, err := disk.Unseal(sealed)
	if err == nil {
		err = json.Unmarshal(text, &head)
	}
	switch {
	case errors.Is(err, scstore.ErrCorrupt):
		return Content{}, err
	case err != nil:
		return Content{}, fmt.Errorf("not what scstore wrote: %v: %w", err, scstore.ErrCorrupt)
	}
	if head.Format > Format {
		err := fmt.Errorf("format %d, this program reads %d: %w", head.Format, Format, scstore.ErrVersion)
		return Content{}, scstore.Hint(err, "start the version of scstore that the other hosts run")
	}
	if err := json.Unmarshal(text, &p); err != nil {
		return Content{}, fmt.Errorf("not what scstore wrote: %v: %w", err, scstore.ErrCorrupt)
	}
	if what := p.fault(); what != "" {
		return Content{}, fmt.Errorf("%s: %w", what, scstore.ErrCorrupt)
	}
	return p, nil
}

// fault returns the first problem with a parsed file, or "".
func (p *Content) fault() string {
	switch {
	case p.Format != Format:
		return fmt.Sprintf("format %d, want %d", p.Format, Format)
	case p.Stage != StageNew && p.Stage != StageJoining && p.Stage != StageMember:
		return fmt.Sprintf("unknown stage %q", p.Stage)
	case p.Cluster == (ID{}) || p.Disk == (ID{}) || p.Incarnation == 0:
		return "no cluster or disk"
	case CheckSite(p.Site) != nil || p.Host == "":
		return "no site or host"
	}
	if !Complete(p.Groups) {
		return "not the groups of a cluster"
	}
	return ""
}

// Complete reports whether a list has a replica of each group of a cluster, in ascending order.
func Complete(list []Group) bool {
	return slices.EqualFunc(list, groups.All(), func(f Group, g meta.GroupID) bool { return f.Group == g && f.Replica > 0 })
}

// Encode returns the file's text.
func (p *Content) Encode() ([]byte, error) {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", Name, err)
	}
	return disk.Seal(append(text, '\n')), nil
}

// File is cluster.json and its copy. Their content must neither be lost nor get older:
// the other hosts refuse a start whose number was used before. So there are two files,
// written one after the other, and the higher number counts.
type File struct {
	dir string

	mu  sync.Mutex
	now Content // Format is 0 while there is no file
}

// Names returns the names of the two files, in the order in which they are written.
func Names() []string { return []string{Name, CopyName} }

// Read reads one of the two files. Errors: fs.ErrNotExist, ErrVersion, ErrCorrupt;
// ErrInvalid if it belongs to another disk.
func Read(dir, name string, store scstore.StoreID) (Content, error) {
	path := filepath.Join(dir, name)
	text, err := disk.ReadPath(path, maxBytes)
	if err != nil {
		return Content{}, fmt.Errorf("read %q: %w", path, err)
	}
	p, err := Parse(text)
	if err != nil {
		return Content{}, fmt.Errorf("read %q: %w", path, err)
	}
	if p.Disk != ID(store) {
		err := fmt.Errorf("%q is of disk %s, the store is %s: %w", path, meta.ClusterID(p.Disk), store, scstore.ErrInvalid)
		return Content{}, scstore.Hint(err, "move this file away, and the host will use its second copy; nothing was changed")
	}
	return p, nil
}

// Open reads the files, if there are any. A file that is missing, damaged or older is
// rewritten with the next change, which each start makes. Errors: ErrVersion, ErrCorrupt,
// ErrInvalid as Read.
func Open(dir string, store scstore.StoreID, log *slog.Logger) (*File, error) {
	f := &File{dir: dir}
	var bad error
	for _, name := range Names() {
		p, err := Read(dir, name, store)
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

// Get returns the file's content. Do not change its lists.
func (f *File) Get() Content {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

// Exists reports whether there is a file.
func (f *File) Exists() bool { return f.Get().Format > 0 }

// Change replaces the file's content with the result of edit. edit must replace lists
// instead of modifying them.
//
// Durability: the new content is on stable storage when Change returns.
func (f *File) Change(edit func(*Content)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.now
	edit(&next)
	next.Format, next.Number = Format, f.now.Number+1
	text, err := next.Encode()
	if err != nil {
		return err
	}
	for _, name := range Names() {
		err := disk.ReplacePath(filepath.Join(f.dir, name), text)
		if errors.Is(err, scstore.ErrNoSpace) && f.hasOtherThan(name) {
			err = overwrite(filepath.Join(f.dir, name), text)
		}
		if err != nil {
			return fmt.Errorf("write what this host knows of its cluster: %w", err)
		}
	}
	f.now = next
	return nil
}

// hasOtherThan reports whether the other one of the two files is sound, and not outdated. mu is held.
func (f *File) hasOtherThan(name string) bool {
	for _, other := range Names() {
		if p, err := Read(f.dir, other, scstore.StoreID(f.now.Disk)); other != name && err == nil && p.Number >= f.now.Number {
			return true
		}
	}
	return false
}

// overwrite needs no inode, and seldom a block. A crash may leave the file damaged, and Open then takes the other one.
func overwrite(path string, text []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if _, err = file.Write(text); err == nil {
		err = file.Truncate(int64(len(text)))
	}
	if err == nil {
		err = file.Sync()
	}
	return disk.Explain(errors.Join(err, file.Close()))
}

// SetGroup replaces the facts about one group.
func (f *File) SetGroup(facts Group) error {
	return f.Change(func(p *Content) {
		p.Groups = slices.Clone(p.Groups)
		p.Groups[slices.Index(groups.All(), facts.Group)] = facts
	})
}

// SetAlone records whether this host is a group's only voter. It writes nothing if that is
// unchanged.
func (f *File) SetAlone(g meta.GroupID, alone bool) error {
	list := f.Get().Groups
	i := slices.IndexFunc(list, func(facts Group) bool { return facts.Group == g })
	if i < 0 || list[i].NonVoting || list[i].Alone == alone { // A replica that joined without a vote need not elect itself at once.
		return nil
	}
	return f.Change(func(p *Content) {
		p.Groups = slices.Clone(p.Groups)
		p.Groups[i].Alone = alone && !p.Groups[i].NonVoting // It may have lost its vote meanwhile.
	})
}

// Replicas returns this host's replicas, for consensus.Check.
func (p *Content) Replicas() (list []consensus.Group) {
	for _, f := range p.Groups {
		list = append(list, consensus.Group{ID: f.Group, Replica: consensus.ReplicaID(f.Replica), NonVoting: f.NonVoting})
	}
	return list
}

// Equal reports whether two records would be stored alike.
func (h KnownHost) Equal(o KnownHost) bool {
	return h.Disk == o.Disk && h.Name == o.Name && h.Site == o.Site && h.Joining == o.Joining && h.Removed == o.Removed &&
		h.Voter == o.Voter && h.Boots == o.Boots && h.Fingerprint == o.Fingerprint && slices.Equal(h.Addresses, o.Addresses)
}

// CheckSite checks a site's name. Errors: ErrInvalid.
func CheckSite(site meta.SiteID) error {
	if err := (meta.Command{Op: meta.RemoveSite{Name: site}}).Validate(); err != nil {
		return scstore.Hint(err, "use a single word as the site name, such as fra1")
	}
	return nil
}
