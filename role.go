package scstore

import (
	"fmt"
	"slices"
	"strings"
)

// Role says what an account may do in a project, or in the whole cluster. Each role from RoleReader to RoleAdmin
// includes the lower ones. RoleMonitor stands outside that order, so it must not be compared by its number.
type Role uint8

// The roles; stored, never renumber.
const (
	RoleNone     Role = 0
	RoleReader   Role = 1 // lists, describes and reads, also the content of disks
	RoleOperator Role = 2 // creates, writes, moves and removes volumes and VMs
	RoleAdmin    Role = 3 // gives roles; in the cluster, also manages accounts and hosts
	RoleMonitor  Role = 4 // only in the cluster: reads its status and metrics, and no content
)

var roleNames = []string{"none", "reader", "operator", "admin", "monitor"}

// String returns the role's name.
func (r Role) String() string {
	if int(r) >= len(roleNames) {
		return fmt.Sprintf("role %d", uint8(r))
	}
	return roleNames[r]
}

// MarshalText returns the role's name.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads the name of a role, in upper or lower case. Errors: ErrInvalid.
func (r *Role) UnmarshalText(text []byte) error {
	i := slices.Index(roleNames, strings.ToLower(string(text)))
	if i < 0 {
		return fmt.Errorf("role %.20q, want monitor, reader, operator, admin or none: %w", text, ErrInvalid)
	}
	*r = Role(i)
	return nil
}

// Rank orders the roles that can set a restriction, such as a firewall rule. No lower rank can lift it.
type Rank uint8

// The ranks; stored, never renumber.
const (
	RankUnknown         Rank = 0 // earlier releases recorded none
	RankOperator        Rank = 1 // of a project
	RankAdmin           Rank = 2 // of a project
	RankClusterOperator Rank = 3
	RankClusterAdmin    Rank = 4
)

var rankNames = []string{"", "project-operator", "project-admin", "operator", "admin"}

// String returns the rank's name; empty if it is unknown.
func (r Rank) String() string { return rankNames[min(r, RankClusterAdmin)] }

// MarshalText returns the rank's name.
func (r Rank) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads a rank's name. Errors: ErrInvalid.
func (r *Rank) UnmarshalText(text []byte) error {
	i := slices.Index(rankNames, string(text))
	if i < 0 {
		return fmt.Errorf("rank %.40q: %w", text, ErrInvalid)
	}
	*r = Rank(i)
	return nil
}
