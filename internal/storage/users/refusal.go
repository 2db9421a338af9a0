package users

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// Refusal returns the error that names the refusing users of Judge, with a remedy; nil if there are none. Errors: ErrBusy.
func (r Request) Refusal(refusing []api.VolumeUser) error {
	if len(refusing) == 0 {
		return nil
	}
	if i := slices.IndexFunc(refusing, isVM); i >= 0 {
		return r.refusalByVM(refusing[i])
	}
	how, details := "in use", ""
	if r.Change == Start {
		how = "open for writing"
	}
	if n := Connections(refusing); n > 0 && (r.Change == Remove || r.Change == Rollback) {
		details = ", and it has " + plural.Count(n, "NBD connection")
	}
	firmest := slices.MaxFunc(refusing, func(a, b api.VolumeUser) int { return cmp.Compare(r.EffectOn(a), r.EffectOn(b)) })
	return &scstore.HintError{Err: fmt.Errorf("it is %s by %s%s: %w", how, api.NameUsers(refusing), details, scstore.ErrBusy), Hint: r.remedy(firmest)}
}

// Connections counts the NBD connections of some users.
func Connections(list []api.VolumeUser) (n int) {
	for _, u := range list {
		n += u.Connections
	}
	return n
}

func (r Request) refusalByVM(u api.VolumeUser) error {
	if u.Kind == api.UserCD {
		return scstore.Hint(fmt.Errorf("the image is in the CD drive of %s: %w", u.Name, scstore.ErrBusy), "eject the image first: scstore vm set %s --cdrom none", shell.Operand(u.Guest))
	}
	err := fmt.Errorf("it is a disk of %s, which is %s: %w", u.Name, u.State, scstore.ErrBusy)
	switch {
	case r.Change == Remove, r.Change == Unlink:
		return scstore.Hint(err, "remove the VM first: scstore vm rm %s", shell.Operand(u.Guest))
	case r.Change == Move:
		return scstore.Hint(fmt.Errorf("%s runs on it: %w", u.Name, scstore.ErrBusy), "move the VM: scstore vm migrate %s --to SITE", shell.Operand(u.Guest))
	case u.State == string(api.VMMoving):
		return scstore.Hint(err, "wait until the VM has moved, then stop it: scstore vm stop %s", shell.Operand(u.Guest))
	case u.State == Exiting:
		return scstore.Hint(err, "the VM's process is still exiting: try again")
	}
	return scstore.Hint(err, "stop the VM first: scstore vm stop %s", shell.Operand(u.Guest))
}

func (r Request) remedy(u api.VolumeUser) string {
	switch {
	case r.Change == Rename:
		return "shut that guest down first, and change the name in its definition too"
	case r.Change == Move:
		return "migrate that guest with virsh migrate --live, or shut it down"
	case r.Change == Cancel:
		return "cancel its migration instead: virsh domjobabort, at the source"
	case r.Change == Claim:
		return "close the file on that host, or move the volume: scstore volume move --to SITE NAME"
	case r.Change == Start, r.Change == Attach, r.Change == Write:
		return "shut that guest or program down first, or migrate the guest: two writers would destroy the disk's file systems"
	case r.EffectOn(u) == NeedsForce && r.Change == Rollback:
		return "shut that guest or program down first, or take the disk from it: scstore volume rollback VOL@SNAP --force"
	case r.EffectOn(u) == NeedsForce:
		return "shut that guest or program down first, or take the disk from it, as in scstore volume rm NAME --force"
	case u.Kind == api.UserExport:
		return "wait for the export to end"
	}
	return "stop that program, or let it close the file"
}
