package accounts

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// LevelFor returns the level that the namespace must have before an operation of this package is proposed.
func LevelFor(o subject.Op) subject.Level {
	switch o := o.(type) {
	case AddUser:
		if o.Membership.Role == scstore.RoleMonitor {
			return subject.LevelMonitors
		}
		if !PlainName(o.Name) {
			return subject.LevelScopes
		}
	case SetRole:
		if o.Membership.Role == scstore.RoleMonitor {
			return subject.LevelMonitors
		}
	case AddScopedToken:
		return subject.LevelScopes
	}
	return subject.LevelAccounts
}
