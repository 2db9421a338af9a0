package machines

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of Settings.
const (
	MaxDescription = 4 << 10  // bytes
	MaxKeys        = 16 << 10 // bytes
	MaxTags        = 64
	MaxTagBytes    = 255
	MaxCards       = 32
	MaxAutostart   = 9999
)

// Values of Settings; stored. The empty text is the default: BIOS, virtio, and the first disk.
const (
	UEFI   = "uefi"
	SCSI   = "scsi"
	SATA   = "sata"
	E1000E = "e1000e"
	CDROM  = "cdrom"
)

// Settings is the part of a VM's definition that only ChangeVM sets.
type Settings struct {
	Firmware, Bus, NIC, Boot string

	Variables scstore.VolumeID // of UEFI; zero if it never had that firmware
	CD        scstore.VolumeID // the image in its drive, of any group; zero for none
	Cards     []string         // the network of each numbered card, so that it keeps its place; "" is a gap
	Keys      string           // lines with SSH keys that were added after its creation

	Description string
	Tags        []string // ascending
	Autostart   uint32   // its place in the order of starts after a boot of its host; 0: none
}

// Default reports whether nothing is set.
func (s Settings) Default() bool {
	return s.Firmware+s.Bus+s.NIC+s.Boot+s.Keys+s.Description == "" && s.Variables.IsZero() && s.CD.IsZero() &&
		len(s.Cards)+len(s.Tags) == 0 && s.Autostart == 0
}

func oneOf(what, value, usual string, others ...string) error {
	if value == "" || slices.Contains(others, value) {
		return nil
	}
	return fmt.Errorf("%s %q, want %s or %s: %w", what, value, usual, strings.Join(others, " or "), scstore.ErrInvalid)
}

func (s Settings) validate() error {
	switch {
	case s.Firmware == UEFI && s.Variables.IsZero():
		return fmt.Errorf("UEFI without its variables: %w", scstore.ErrInvalid)
	case len(s.Tags) > MaxTags:
		return fmt.Errorf("%d tags, at most %d: %w", len(s.Tags), MaxTags, scstore.ErrInvalid)
	case len(s.Cards) > MaxCards, slices.ContainsFunc(s.Cards, func(n string) bool { return len(n) > subject.MaxNameBytes }):
		return fmt.Errorf("more than %d network cards, or too long a name: %w", MaxCards, scstore.ErrInvalid)
	case s.Autostart > MaxAutostart:
		return fmt.Errorf("the place in the order of starts is not 0 to %d: %w", MaxAutostart, scstore.ErrInvalid)
	}
	for i, tag := range s.Tags {
		if err := validateText("tag", tag, MaxTagBytes); err != nil {
			return err
		}
		if tag == "" || strings.ContainsFunc(tag, func(r rune) bool { return r == ',' || unicode.IsControl(r) }) || i > 0 && tag <= s.Tags[i-1] {
			return fmt.Errorf("tag %q is empty, out of order, or has a comma or a control character: %w", tag, scstore.ErrInvalid)
		}
	}
	return subject.ValidateAll(oneOf("firmware", s.Firmware, "bios", UEFI), oneOf("disk bus", s.Bus, "virtio", SCSI, SATA),
		oneOf("network card", s.NIC, "virtio", E1000E), oneOf("boot device", s.Boot, "disk", CDROM),
		validateText("SSH keys", s.Keys, MaxKeys), validateText("description", s.Description, MaxDescription))
}

// Peak is the most that a VM was defined to have during one run.
type Peak struct {
	Run         uint64
	CPUs        uint32
	MemoryBytes int64
}

// Uses returns what counts for quotas and hosts: a VM that was made smaller keeps its size until its run ends.
func (v VM) Uses() (cpus uint32, memoryBytes int64) {
	if v.Peak.Run != v.Run || v.ended() {
		return v.CPUs, v.MemoryBytes
	}
	return max(v.CPUs, v.Peak.CPUs), max(v.MemoryBytes, v.Peak.MemoryBytes)
}

// Clone returns a copy whose definition shares no memory.
func (v VM) Clone() VM {
	v.Disks, v.Cards, v.Tags = slices.Clone(v.Disks), slices.Clone(v.Cards), slices.Clone(v.Tags)
	return v
}

// ChangeVM replaces the definition of a VM, except for its name. The fields about its runs are ignored. Errors:
// ErrNotFound; ErrBusy if Revision is not that of the record, or while it moves; those of CreateVM for volumes.
type ChangeVM struct{ VM }

func (o ChangeVM) validate() error { return o.VM.validate() }

func (o ChangeVM) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	switch {
	case v == nil:
		return subject.Result{Code: subject.CodeNoVM}
	case o.Revision != v.Revision || o.Name != v.Name:
		return subject.Result{Code: subject.CodeStale}
	case v.Wanted == VMMoving, v.Wanted == VMMigrating, s.vmMoves(v):
		return subject.Result{Code: subject.CodeMoving}
	}
	if r := s.checkVolumes(o.VM); r.Code != subject.CodeOK {
		return r
	}
	next := o.Clone()
	if s.vmDisk(&next) != s.vmDisk(v) {
		return subject.Result{Code: subject.CodeVMApart}
	}
	next.Wanted, next.Run, next.Restarts, next.Report, next.Revision, next.Peak.Run = v.Wanted, v.Run, v.Restarts, v.Report, v.Revision+1, v.Run
	next.Peak.CPUs, next.Peak.MemoryBytes = v.Uses()
	next.Layout, next.Snapshots, next.Identity, next.PausedRun = v.Layout, v.Snapshots, v.Identity, v.PausedRun
	s.edit(v, func() { *v = next })
	return subject.Result{Code: subject.CodeOK}
}
