package archive

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"scstore"
)

// The limits of a manifest.
const (
	MaxDisks = 64
	MaxBases = 64 // of a disk
	MaxRuns  = 32 // of a disk, and of each of its bases

	maxSealedBytes = MaxFrameBytes + 64<<10
)

// Kind says what a backup is of.
type Kind string

// The kinds.
const (
	KindVM       Kind = "vm"
	KindVolume   Kind = "volume"
	KindSettings Kind = "settings" // of a cluster
	KindBase     Kind = "base"     // an image or a snapshot that clones share
)

// Label says whose a backup is.
type Label struct {
	Kind    Kind   `json:"kind"`
	Name    string `json:"name,omitempty"`
	Project string `json:"project,omitempty"` // its id, because its name may be given to another tenant
	Cluster string `json:"cluster,omitempty"`
}

func (k keys) hashLabel(l Label) labelHash {
	return labelHash{[8]byte(k.hide("name", l.Name)), [8]byte(k.hide("label", l.Name, string(l.Kind), l.Project, l.Cluster))}
}

// Manifest describes one backup. It is stored as JSON, so the names of its fields there must not change.
type Manifest struct {
	Label
	Lineage *Lineage `json:"lineage,omitempty"` // nil for a base, and in the manifests of release 0.4
	Disks   []Disk   `json:"disks,omitempty"`
	// Definition describes the VM, or the settings. This package does not interpret it.
	Definition json.RawMessage `json:"definition,omitempty"`

	Backup Backup `json:"-"`
}

// Disk is one volume in a backup.
type Disk struct {
	ID        scstore.VolumeID `json:"id"`
	Name      string           `json:"name,omitempty"`
	SizeBytes int64            `json:"size_bytes"`
	// LengthBytes is less than SizeBytes for a file of the mount.
	LengthBytes int64            `json:"length_bytes,omitempty"`
	Position    scstore.Position `json:"position,omitzero"` // in the history of the volume; release 0.4 has left it out

	Bases []Base `json:"bases,omitempty"` // the lowest first
	Runs  []Run  `json:"runs,omitempty"`  // the oldest first

	Boot     Ref    `json:"boot,omitzero"` // the order in which its guest reads at a boot
	BootHash string `json:"boot_hash,omitempty"`
}

// Base is a backup of another series that lies beneath a disk. Its runs are repeated here, so a restore does not read its manifest.
type Base struct {
	Backup Backup `json:"backup"`
	Runs   []Run  `json:"runs,omitempty"`
}

// Run is an index of blocks.
type Run struct {
	Directory Ref    `json:"directory"` // a list of pageRef
	Outline   Ref    `json:"outline"`
	Packs     []Ref  `json:"packs"`  // lists of packInfo, for all packs with its other frames
	Weight    uint64 `json:"weight"` // the blocks in these packs, whether it needs them or not
}

// placedRun is a run with the series that has its packs.
type placedRun struct {
	series SeriesID
	Run
}

func place(series SeriesID, runs []Run) (list []placedRun) {
	for _, r := range runs {
		list = append(list, placedRun{series, r})
	}
	return list
}

func (d *Disk) baseRuns() (list []placedRun) {
	for _, b := range d.Bases {
		list = append(list, place(b.Backup.Series, b.Runs)...)
	}
	return list
}

// allRuns returns the runs of a disk and of its bases, the lowest first.
func (d *Disk) allRuns(series SeriesID) []placedRun {
	return append(d.baseRuns(), place(series, d.Runs)...)
}

// StoredBlocks returns an upper bound on the blocks of a disk that are not zeros.
func (d *Disk) StoredBlocks() (sum uint64) {
	for _, r := range d.allRuns(SeriesID{}) {
		sum += r.Weight
	}
	return sum
}

// Disk returns the disk with an id, or nil. m may be nil.
func (m *Manifest) Disk(id scstore.VolumeID) *Disk {
	for i := 0; m != nil && i < len(m.Disks); i++ {
		if m.Disks[i].ID == id {
			return &m.Disks[i]
		}
	}
	return nil
}

// BaseIDs returns the sorted short ids of the bases of all disks.
func (m *Manifest) BaseIDs() (ids []string) {
	for _, d := range m.Disks {
		for _, base := range d.Bases {
			ids = append(ids, base.Backup.ShortID())
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// BasesWith returns the short ids of the bases that have one of some packs.
func (m *Manifest) BasesWith(objects []string) (ids []string) {
	for _, d := range m.Disks {
		for _, base := range d.Bases {
			if slices.ContainsFunc(objects, func(name string) bool { return strings.HasPrefix(name, base.Backup.Series.in(packFolder)) }) {
				ids = append(ids, base.Backup.ShortID())
			}
		}
	}
	return ids
}

func (d *Disk) valid() bool {
	return d.SizeBytes > 0 && d.SizeBytes <= scstore.MaxVolumeBytes && d.SizeBytes%scstore.BlockSize == 0 && d.LengthBytes >= 0 && d.LengthBytes <= d.SizeBytes &&
		(d.Boot == Ref{} || d.Boot.valid()) && len(d.Bases) <= MaxBases && validRuns(d.Runs) && all(d.Bases, func(b Base) bool { return validRuns(b.Runs) })
}

func validRuns(runs []Run) bool {
	return len(runs) <= MaxRuns && all(runs, func(r Run) bool { return r.Directory.valid() && r.Outline.valid() && all(r.Packs, Ref.valid) })
}

func all[T any](list []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(list, func(each T) bool { return !holds(each) })
}

func parseManifest(plain []byte) (m *Manifest, ok bool) {
	m = &Manifest{}
	return m, json.Unmarshal(plain, m) == nil && len(m.Disks) <= MaxDisks && all(m.Disks, func(d Disk) bool { return d.valid() })
}

// Manifest reads a manifest from the target. Errors: a *DamageError; those of the store and of Check.
func (a *Archive) Manifest(ctx context.Context, b Backup) (*Manifest, error) {
	sealed, err := a.fetch(ctx, b.Object(), 0, maxSealedBytes, b.Sum)
	if err != nil {
		return nil, err
	}
	plain, opened := a.keys.open(sealed, b.boundTo())
	m, parsed := parseManifest(plain)
	if !opened || !parsed || a.keys.hashLabel(m.Label) != b.Label {
		return nil, &DamageError{Object: b.Object()}
	}
	m.Backup = b
	return m, nil
}
