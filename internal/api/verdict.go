package api

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// Outcome is what becomes of a volume or a VM after a loss.
type Outcome string

// The outcomes, from the best to the worst.
const (
	OutcomeContinues  Outcome = "continues"   // at its owner
	OutcomeTakenOver  Outcome = "taken_over"  // by the successor, without anybody's help
	OutcomePromote    Outcome = "promote"     // a person has to give it to another host
	OutcomeWaits      Outcome = "waits"       // its owner is there, but cannot go on without a lost host
	OutcomeNoMajority Outcome = "no_majority" // a copy is left, but the cluster has to be recovered first
	OutcomeNoCopy     Outcome = "no_copy"     // it is gone until its owner returns
)

// Loss says which writes are lost.
type Loss string

// The losses, from the least to the most.
const (
	LossNothing    Loss = "nothing"
	LossUnflushed  Loss = "unflushed" // only writes that no flush has covered, as with a loss of power
	LossBounded    Loss = "bounded"   // the last writes, over at most Verdict.WithinMs
	LossRecent     Loss = "recent"    // the writes that no copy has yet, however many they are
	LossEverything Loss = "everything"
)

// Verdict says what happens to a volume or a VM if a host or a site is lost now. A takeover acts on the same answer.
// Hosts that do not answer count as lost too.
type Verdict struct {
	Name  string `json:"name"`           // of the VM, or of a volume without one
	VM    bool   `json:"vm"`             // it is about a VM, with all its volumes
	Owner string `json:"owner"`          // SITE/HOST
	Lost  string `json:"lost,omitempty"` // SITE or SITE/HOST; empty: only the hosts that do not answer

	Outcome   Outcome `json:"outcome"`
	Successor string  `json:"successor,omitempty"` // SITE/HOST
	Loss      Loss    `json:"loss"`
	WithinMs  int64   `json:"within_ms,omitempty"`
	Why       string  `json:"why,omitempty"` // it is not taken over, or it waits

	Torn          bool     `json:"torn,omitempty"`           // the disks of the VM would be from different moments
	Boots         bool     `json:"boots"`                    // the VM starts by itself at the successor
	Hindrance     string   `json:"hindrance,omitempty"`      // why the VM could not start there at all
	LostSnapshots []string `json:"lost_snapshots,omitempty"` // VOLUME@SNAPSHOT; at most MaxVerdictSnapshots

	// Bypass says that a libvirt domain writes to a file instead of the volume. That file is lost with its host.
	Bypass string `json:"bypass,omitempty"`

	Backup *LastBackup `json:"backup,omitempty"` // what is left if all copies are lost

	Text string `json:"text"` // all of this in one sentence
}

// MaxVerdictSnapshots limits Verdict.LostSnapshots.
const MaxVerdictSnapshots = 16

// Describe returns the Text of a verdict.
func (v *Verdict) Describe() string {
	successor := cmp.Or(v.Successor, "another host")
	parts := []string{map[Loss]string{
		LossNothing: "nothing is lost", LossUnflushed: "no flushed write is lost",
		LossRecent: "the writes that no surviving copy has yet are lost", LossEverything: "all of it is lost",
		LossBounded: fmt.Sprintf("the writes of at most %s are lost", time.Duration(v.WithinMs)*time.Millisecond),
	}[v.Loss], map[Outcome]string{
		OutcomeContinues: "it goes on at " + v.Owner, OutcomeTakenOver: "another host takes over: " + successor, OutcomePromote: "a person has to promote it: " + v.Why,
		OutcomeWaits: "it has to wait: " + v.Why, OutcomeNoMajority: "a person has to recover the cluster and promote it: " + v.Why, OutcomeNoCopy: v.Why,
	}[v.Outcome]}
	if v.Loss == LossEverything && v.Backup != nil && v.Backup.At != nil {
		parts[0] = "all that is not in its backup is lost"
	}
	switch {
	case v.Hindrance != "":
		parts = append(parts, "it cannot start there: "+v.Hindrance)
	case v.Boots:
		parts = append(parts, "it boots there")
	case v.VM && v.Outcome == OutcomeTakenOver:
		parts = append(parts, "a person has to start it")
	}
	if v.Bypass != "" {
		parts = append(parts, v.Bypass)
	}
	if v.Torn {
		parts = append(parts, "its disks are from different moments")
	}
	if n := len(v.LostSnapshots); n > 0 && v.Loss != LossEverything {
		parts = append(parts, "no other host has "+strings.Join(v.LostSnapshots[:min(n, maxNamed)], ", ")+map[bool]string{true: " and more"}[n > maxNamed])
	}
	if v.Backup != nil && (v.Loss == LossEverything || v.Backup.Problem != "") {
		parts = append(parts, v.Backup.describe())
	}
	return strings.Join(parts, "; ")
}

// IfLost has the verdicts on the loss of the owner of a volume or a VM.
type IfLost struct {
	Host Verdict `json:"host"` // that host alone
	Site Verdict `json:"site"` // all hosts of its site
	// Shortfall says how that is worse than the placement promises; empty if it is not.
	Shortfall string `json:"shortfall,omitempty"`
	Grade     Grade  `json:"grade,omitempty"`
}

// Shortfall is a volume or a VM for which a loss would be worse than its placement promises.
type Shortfall struct {
	Name string `json:"name"`
	VM   bool   `json:"vm"`
	Text string `json:"text"` // a whole sentence, with the name
	Hint string `json:"hint,omitempty"`
}

// MaxSafetyItems limits each list of a Safety.
const MaxSafetyItems = 100

// Safety says how the volumes and VMs that the caller may see stand against losses.
type Safety struct {
	Shortfalls     []Shortfall `json:"shortfalls"` // by name
	ShortfallCount int         `json:"shortfall_count"`
	// Down has the verdicts on those whose owner does not answer, by name.
	Down      []Verdict `json:"down"`
	DownCount int       `json:"down_count"`
	// Undecided counts the volumes that have no second copy because nobody has decided about that yet.
	Undecided int    `json:"undecided"`
	Advice    string `json:"advice,omitempty"` // the command that decides it

	Maintenance []Maintenance `json:"maintenance"` // by host
}

// Maintain is a request to suspend takeovers from a host.
type Maintain struct {
	ForMs int64 `json:"for_ms"` // from now on; 0 ends the maintenance
}

// Maintenance is a time in which no other host takes over the volumes and VMs of a host.
type Maintenance struct {
	Host  string     `json:"host"`            // SITE/HOST
	Until *time.Time `json:"until,omitempty"` // at the earliest; nil: it has ended
}

// SetDefault is a request to set the placement that the volumes in a folder inherit.
type SetDefault struct {
	Folder    string     `json:"folder"`              // it ends with a slash; a slash alone is the whole cluster
	Placement *Placement `json:"placement,omitempty"` // nil removes the default
	DryRun    bool       `json:"dry_run,omitempty"`
}

// Default is the placement that the volumes in a folder and below it inherit, unless they have their own.
type Default struct {
	Folder    string     `json:"folder"`
	Placement *Placement `json:"placement,omitempty"` // nil: it was removed

	// Only the answer to a SetDefault has these.
	DryRun   bool     `json:"dry_run,omitempty"`
	Changed  int      `json:"changed,omitempty"` // volumes that have got another placement
	Warnings []string `json:"warnings,omitempty"`
}
