package show

import (
	"strings"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// WouldFree says what the removal of a dry run would free, and when. Hosts of earlier releases do not report it.
func WouldFree(e *cli.Env, f *api.Freed) {
	if f == nil {
		return
	}
	var parts []string
	for _, at := range f.Hosts {
		if at.Bytes > 0 {
			parts = append(parts, Size(at.Bytes)+" at host "+at.Host)
		}
	}
	switch {
	case len(parts) > 1:
		e.Message("that would free %s: %s", Size(f.Bytes), strings.Join(parts, ", "))
	case len(parts) == 1:
		e.Message("that would free %s", parts[0])
	case f.LaterBytes == 0 && len(f.UnknownHosts) == 0:
		e.Message("that would free no space")
	}
	if f.LaterBytes > 0 {
		e.Message("%s would be freed later, when copies, readers, restore points and the trash no longer need them", Size(f.LaterBytes))
	}
	for _, host := range f.UnknownHosts {
		e.Message("it is unknown how much host %s would free: it does not answer, or runs an earlier release", host)
	}
	for _, host := range f.TrashHosts {
		e.Message("host %s was the owner, and may have writes that no other host has: they would go to the trash, "+
			"and keep the data there until they are removed (scstore volume ls --trash)", host)
	}
}

// WarnAffinity reports the rules that had to give way for a move.
func WarnAffinity(e *cli.Env, list []string) {
	for _, text := range list {
		e.Message("a rule does not hold at the new host: %s", text)
	}
}

// Warnings prints each warning as a message.
func Warnings(e *cli.Env, warnings []string) {
	for _, text := range warnings {
		e.Message("warning: %s", text)
	}
}

// Undo says how a rollback is undone.
func Undo(e *cli.Env, of api.Subject, name, point string, dryRun, restarted bool) {
	switch {
	case dryRun:
	case point == "":
		e.Message("warning: this cannot be undone, because not all hosts are known to run release 0.4 or later")
	case restarted:
		e.Message("to undo this: scstore %s rollback --restart %s", of, shell.Operand(name+"@"+point))
	default:
		e.Message("to undo this: scstore %s rollback %s", of, shell.Operand(name+"@"+point))
	}
}

// WarnUnconfirmed reports a move that is decided, although its target has not answered since.
func WarnUnconfirmed(e *cli.Env, from, to string) {
	e.Message("%s has not confirmed the move, and nobody can write while it is down: "+
		"leave %s running until scstore volume info says that it can be switched off", to, from)
}

// WarnInterrupted names the users from whom a command takes a disk.
func WarnInterrupted(e *cli.Env, users string, dryRun bool) {
	if users != "" && dryRun {
		e.Message("warning: this would interrupt %s", users)
	} else if users != "" {
		e.Message("warning: this has interrupted %s", users)
	}
}

// RolledBack says what a rollback has discarded and whom it has interrupted, or what a dry run would.
func RolledBack(e *cli.Env, r api.Rollback) {
	verb := "rolled back to"
	if r.DryRun {
		verb = "would roll back to"
	}
	e.Message("%s %q: %s were written since", verb, r.Snapshot, Size(r.LostBytes))
	WarnInterrupted(e, r.Interrupted, r.DryRun)
}
