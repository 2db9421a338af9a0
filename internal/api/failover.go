package api

import (
	"fmt"
	"slices"

	"scstore"
)

// SiteFailover is a request to continue without a lost site or host.
type SiteFailover struct {
	From   string `json:"from" names:"place"`         // SITE or SITE/HOST
	To     string `json:"to,omitempty" names:"place"` // empty: the successor that each verdict names
	Folder string `json:"folder,omitempty"`           // only the volumes and VMs in this folder and below it
	DryRun bool   `json:"dry_run"`
}

// SiteFailback is a request to bring back what failovers have taken from a site or a host.
type SiteFailback struct {
	To     string `json:"to" names:"place"` // SITE or SITE/HOST
	DryRun bool   `json:"dry_run"`
}

// SiteReport is the result of a failover or a failback, or its plan.
type SiteReport struct {
	Place  string       `json:"place"` // SITE or SITE/HOST
	DryRun bool         `json:"dry_run"`
	Items  []Relocation `json:"items"` // The VMs come first, in their start order, and then the other volumes by name.
	// Branches has the writes of the former owners that the failover left out. Each waits until a person rescues or removes it.
	Branches []string `json:"branches,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	TotalMs  float64  `json:"total_ms"`
}

// Relocation says what becomes of one VM, or of one volume without a VM.
type Relocation struct {
	Name string `json:"name"`
	VM   bool   `json:"vm"`
	From string `json:"from"`         // SITE/HOST
	To   string `json:"to,omitempty"` // SITE/HOST; in the dry run of a failback, the place that was asked for
	// With names the other disks of another platform's guest, which go along.
	With []string `json:"with,omitempty"`

	Loss          Loss     `json:"loss,omitempty"`
	WithinMs      int64    `json:"within_ms,omitempty"`
	LostEpochs    uint64   `json:"lost_epochs,omitempty"`    // committed, but at no host that answers
	LostSnapshots []string `json:"lost_snapshots,omitempty"` // VOLUME@SNAPSHOT
	Torn          bool     `json:"torn,omitempty"`           // The disks of the VM are from different moments.

	Started bool   `json:"started,omitempty"` // The failover has started the VM, or would start it.
	Error   *Error `json:"error,omitempty"`   // It cannot continue, or it stays where it is.
}

// Err returns the reason of the first item that has failed, or nil.
func (r *SiteReport) Err() error {
	failed := slices.DeleteFunc(slices.Clone(r.Items), func(item Relocation) bool { return item.Error == nil })
	if len(failed) == 0 {
		return nil
	}
	first, verb := failed[0], "are"
	if r.DryRun {
		verb = "would be"
	}
	err := fmt.Errorf("%d of %d VMs and volumes %s left out: %q: %w", len(failed), len(r.Items), verb, first.Name, first.Error.Err())
	if first.Error.Hint != "" {
		return err
	}
	return scstore.Hint(err, "mend the cause and repeat the command, which goes on with what is left")
}
