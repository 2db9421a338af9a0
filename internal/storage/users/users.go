// Package users decides what a change of a volume would do to those who use it, and words the refusals. It has no state
// and asks nobody: volumes.Users finds the users at all hosts.
package users

import "scstore/internal/api"

// Change is a kind of command that can harm a user.
type Change uint8

// The changes.
const (
	Remove   Change = iota + 1 // a command removes it
	Unlink                     // a program removes its last name in a mount
	Rollback                   // its content is replaced
	Write                      // a program opens it for writing in a mount
	Rename                     // it loses a name, or a folder above it does
	Attach                     // it becomes a disk of a VM, which need not run
	Start                      // a guest begins to write it, or it moves for that purpose
	Move                       // a command gives it to another host
	Claim                      // it moves because a program or a domain opens it, so nobody could be warned
	Cancel                     // the announced move to the user's host is called off
)

// Effect is what a user means for a change.
type Effect uint8

// The effects.
const (
	Unaffected  Effect = iota // the user notices nothing
	Interrupted               // the change is made, and its answer names the user
	NeedsForce                // the same with --force; without it the change is refused
	Refuses                   // the change is refused in any case
)

// States of users that end by themselves.
const (
	Starting = "starting" // a domain that libvirt has prepared, and whose QEMU has not opened the disk yet
	Exiting  = "exiting"  // a VM that is stopped, and whose process is still there; a file that was closed a moment ago
)

// Lost is the state of a guest whose disk was taken away. It is listed only for api.UserQuery.Export.
const Lost = "lost"

// Request is a change of one volume, image or snapshot.
type Request struct {
	Change   Change
	Snapshot string // empty: the volume or image itself
	Host     string // at which the change is made
	Force    bool
}

// IsGuest reports whether a user has the state of a disk in its memory, and opens the disk by name again after an
// interruption. A VM of scstore opens its disks by their ids.
func IsGuest(u api.VolumeUser) bool {
	return u.Kind == api.UserDomain || u.Kind == api.UserQEMU || u.Kind == api.UserDevice
}

func overNBD(u api.VolumeUser) bool { return IsGuest(u) || u.Kind == api.UserNBD }

func isVM(u api.VolumeUser) bool { return u.Kind == api.UserVM || u.Kind == api.UserCD }

// EffectOn returns the effect for one user of the volume, or of any of its snapshots.
func (r Request) EffectOn(u api.VolumeUser) Effect {
	switch {
	case r.Snapshot != "" && u.Snapshot != r.Snapshot:
		return Unaffected
	case r.Change == Remove:
		return r.removalOn(u)
	case r.Change == Unlink: // a program that has the file open keeps it, as in any file system
		return when(isVM(u) || overNBD(u), Refuses)
	case r.Change == Rename:
		return max(when(u.Kind == api.UserDomain, Refuses), when(IsGuest(u), Interrupted))
	case u.Snapshot != "", u.Kind == api.UserBackup: // they read a fixed position, which the other changes leave alone
		return Unaffected
	case isVM(u):
		return when(u.Writes || r.Change == Attach, Refuses)
	}
	return r.onPresentContent(u)
}

func (r Request) removalOn(u api.VolumeUser) Effect {
	switch {
	case u.Kind == api.UserBackup: // a policy may keep one running at all times
		return Interrupted
	case isVM(u), !overNBD(u) && u.Host == r.Host && u.Snapshot == r.Snapshot: // there is no connection to close
		return Refuses
	}
	return NeedsForce
}

// onPresentContent is EffectOn for the changes of content or owner. A reader at another host than the owner has a
// fixed position, and loses it only if the volume moves there.
func (r Request) onPresentContent(u api.VolumeUser) Effect {
	atOwner := u.Host == r.Host
	switch r.Change {
	case Rollback:
		return max(when(atOwner, NeedsForce), when(atOwner && !overNBD(u), Refuses))
	case Write, Attach:
		return when(u.Writes && IsGuest(u), Refuses)
	case Start:
		return when(u.Writes, Refuses)
	case Move:
		return max(when(u.Writes && u.Kind == api.UserDomain, Refuses), Interrupted)
	case Cancel:
		return when(u.Writes && u.Kind == api.UserDomain, Refuses)
	default:
		return when(atOwner, Refuses)
	}
}

func when(condition bool, e Effect) Effect {
	if condition {
		return e
	}
	return Unaffected
}

// Judge divides users into those because of whom the change is refused, and those whom it would interrupt.
func (r Request) Judge(list []api.VolumeUser) (refusing, interrupted []api.VolumeUser) {
	for _, u := range list {
		switch e := r.EffectOn(u); {
		case e == Refuses, e == NeedsForce && !r.Force:
			refusing = append(refusing, u)
		case e != Unaffected:
			interrupted = append(interrupted, u)
		}
	}
	return refusing, interrupted
}
