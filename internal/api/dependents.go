package api

import (
	"fmt"
	"strings"

	"scstore"
)

// Dependent is something that would stop or be lost if a host were switched off.
type Dependent struct {
	Kind DependentKind `json:"kind"`
	Name string        `json:"name"`           // of the VM, volume, image, address or port; empty for a vote
	User string        `json:"user,omitempty"` // of the kind client: who has it open
	Why  string        `json:"why,omitempty"`  // a drain has not freed the host of it
	Hint string        `json:"hint,omitempty"` // what a person can do
}

// DependentKind says how something depends on a host.
type DependentKind string

// The kinds, in the order of lists.
const (
	DependsVM       DependentKind = "vm"       // the host has it
	DependsArriving DependentKind = "arriving" // a VM or a volume is on its way to the host
	DependsCreation DependentKind = "creation" // the host imports an image, or creates a volume or a VM
	DependsVolume   DependentKind = "volume"   // the host writes it, and no VM has it
	DependsCopy     DependentKind = "copy"     // no other host that stays has all of it
	DependsSync     DependentKind = "sync"     // its flushes wait for the host
	DependsJob      DependentKind = "job"      // the host carries it out; the name is its kind and its subject
	DependsClient   DependentKind = "client"   // a program has it open at the host, over NBD or through the mount
	DependsReader   DependentKind = "reader"   // a program at another host reads a version of it that only the host has
	DependsAddress  DependentKind = "address"  // a public address of the host, which a port uses
	DependsNAT      DependentKind = "nat"      // a port of another host has TCP connections through the host
	DependsVote     DependentKind = "vote"
)

// String describes it in a few words.
func (d Dependent) String() string {
	text := map[DependentKind]string{
		DependsVM: "VM %s", DependsArriving: "%s, which is moving to it", DependsVolume: "volume %s", DependsCopy: "the only copy of %s",
		DependsSync: "the sync copy of %s", DependsAddress: "public address %s", DependsNAT: "NAT connections of port %s", DependsVote: "its vote%s",
		DependsCreation: "%s, which it is importing or creating", DependsJob: "its job %s", DependsClient: "a program that has %s open there",
		DependsReader: "a program that reads a version of %s which no other host has",
	}[d.Kind]
	if text == "" { // of a later release
		text = string(d.Kind) + " %s"
	}
	text = strings.Replace(text, "%s", d.Name, 1)
	if d.User != "" {
		text = fmt.Sprintf("%s, which has %s open there", d.User, d.Name)
	}
	if d.Why != "" {
		text += " (" + d.Why + ")"
	}
	return text
}

// JobDrain is the kind of the job that drains a host.
const JobDrain = "leaving"

// maxNamed is how many dependents a message names.
const maxNamed = 3

// NameDependents describes the first few of a list.
func NameDependents(list []Dependent) string {
	var names []string
	for _, d := range list[:min(len(list), maxNamed)] {
		names = append(names, d.String())
	}
	if more := len(list) - maxNamed; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// Drain is a host that is being drained.
type Drain struct {
	Host       string      `json:"host"`               // SITE/HOST
	Dependents []Dependent `json:"dependents"`         // empty: it can be switched off
	Weakened   []Shortfall `json:"weakened,omitempty"` // as in DrainReport
}

// Acquire asks a host for a complete copy of a volume, an image or a branch, with its snapshots and bases.
type Acquire struct {
	ID scstore.VolumeID `json:"id"`
}
