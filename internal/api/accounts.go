package api

import (
	"time"

	"scstore"
)

// Login is a request for a token.
type Login struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// User is an account.
type User struct {
	Name      string       `json:"name"`
	ID        string       `json:"id"`
	Roles     []Membership `json:"roles"`
	Password  bool         `json:"has_password"`
	Tokens    int          `json:"tokens"` // with logins and certificates
	CreatedAt time.Time    `json:"created_at"`
}

// Membership is a role in a project, or in the cluster.
type Membership struct {
	Project string       `json:"project,omitempty" names:"project"` // empty: the cluster
	Role    scstore.Role `json:"role"`
}

// AddUser is a request for a user, with a first role.
type AddUser struct {
	Name     string       `json:"name"`
	Password string       `json:"password,omitempty"` // empty: the user needs tokens or certificates
	Project  string       `json:"project,omitempty" names:"project"`
	Role     scstore.Role `json:"role,omitempty"`
}

// Password is a new password.
type Password struct {
	New string `json:"new"`
	Old string `json:"old,omitempty"` // admins of the cluster need none
}

// NewUserToken is a request for a token.
type NewUserToken struct {
	User  string        `json:"user,omitempty" names:"user"` // empty: the caller
	Valid time.Duration `json:"valid_ns,omitempty"`          // 0: 30 days
	Note  string        `json:"note,omitempty"`

	// Without Password, the token expires with that of the caller, unless that is an admin of the cluster.
	Password string `json:"password,omitempty"`

	// With Project, the token has only the user's role in that one, and at most Role.
	Project string       `json:"project,omitempty" names:"project"`
	Role    scstore.Role `json:"role,omitempty"`

	Secret string `json:"-"` // the token's text, for an application credential of OpenStack
}

// UserToken proves that a client belongs to a user.
type UserToken struct {
	ID        string    `json:"id"`
	Text      string    `json:"token,omitempty"` // the secret; only a new token has it
	User      string    `json:"user"`
	Kind      string    `json:"kind"` // token, login, certificate
	Note      string    `json:"note,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`

	Role scstore.Role `json:"role,omitempty"` // the highest that it has, if it is limited to one project

	// ReadOnly marks a login that was made without a majority. Only its host knows it, and it changes nothing.
	ReadOnly bool `json:"read_only,omitempty"`
}

// Project is a folder with members and a quota.
type Project struct {
	Name     string                  `json:"name"`
	ID       string                  `json:"id"`
	Members  map[string]scstore.Role `json:"members"` // by user
	Networks []string                `json:"networks"`
	Quota    Amount                  `json:"quota"` // 0: no limit
	Used     Amount                  `json:"used"`

	CountSnapshots bool `json:"count_snapshots,omitempty"` // the bytes of quota and use include each snapshot with its size
}

// SetProject has the settings of a project.
type SetProject struct {
	Name     string   `json:"name,omitempty"`
	Networks []string `json:"networks,omitempty" names:"network"`
	Quota    Amount   `json:"quota"`

	CountSnapshots *bool `json:"count_snapshots,omitempty"` // as in Project; omitted: it stays as it is
}

// Amount is a quota, or its use. VMs count whether they run or not.
type Amount struct {
	Volumes     int64 `json:"volumes"` // with images
	Bytes       int64 `json:"bytes"`   // their sizes, as guests see them
	Machines    int64 `json:"machines"`
	MemoryBytes int64 `json:"memory_bytes"`
	CPUs        int64 `json:"cpus"`
}
