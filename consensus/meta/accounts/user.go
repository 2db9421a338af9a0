package accounts

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// User is an account.
type User struct {
	ID          ID
	Name        string
	Password    string // its hash; empty: none
	CreatedAtMs int64
	Roles       []Membership // by project
	Tokens      []Token      // the oldest first
}

// Membership is a role in a project.
type Membership struct {
	Project string // empty: the cluster
	Role    scstore.Role
}

// AddUser adds a user with a first role, or none. Repeating it has no effect. Errors: ErrExists,
// ErrNotFound (the project), ErrNoSpace.
type AddUser struct {
	ID          ID
	Name        string
	Password    string
	CreatedAtMs int64
	Membership  Membership
}

// RemoveUser removes a user with all tokens. Errors: ErrNotFound.
type RemoveUser struct{ Name string }

// SetPassword replaces the hash of a password, and ends the user's logins. Errors: ErrNotFound.
type SetPassword struct{ Name, Password string }

// SetRole replaces a user's role in a project; RoleNone removes it. Errors: ErrNotFound.
type SetRole struct {
	Name       string
	Membership Membership
}

func (m Membership) validate() error {
	switch {
	case m.Role > scstore.RoleMonitor:
		return fmt.Errorf("%v: %w", m.Role, scstore.ErrInvalid)
	case m.Project == "":
		return nil
	case m.Role == scstore.RoleMonitor:
		return fmt.Errorf("the role monitor exists only for the whole cluster: %w", scstore.ErrInvalid)
	}
	return validateName(m.Project)
}

func (o AddUser) validate() error {
	return subject.ValidateAll(validateUser(o.Name), validateText("hash", o.Password), subject.ValidateTime(o.CreatedAtMs), o.Membership.validate())
}

func (o RemoveUser) validate() error { return validateUser(o.Name) }

func (o SetPassword) validate() error {
	return subject.ValidateAll(validateUser(o.Name), validateText("hash", o.Password))
}

func (o SetRole) validate() error {
	return subject.ValidateAll(validateUser(o.Name), o.Membership.validate())
}

func (o AddUser) apply(s *State) subject.Code {
	switch known := s.users[o.Name]; {
	case known != nil && known.ID == o.ID:
		return subject.CodeOK
	case known != nil:
		return subject.CodeNameTaken
	case !s.has(o.Membership):
		return subject.CodeNoName
	case len(s.users) >= MaxUsers:
		return subject.CodeLimit
	}
	s.users[o.Name] = &User{ID: o.ID, Name: o.Name, Password: o.Password, CreatedAtMs: o.CreatedAtMs}
	s.users[o.Name].setRole(o.Membership)
	return subject.CodeOK
}

func (o RemoveUser) apply(s *State) subject.Code {
	u := s.users[o.Name]
	if u == nil {
		return subject.CodeNoName
	}
	s.revoke(u, func(Token) bool { return true })
	delete(s.users, o.Name)
	return subject.CodeOK
}

func (o SetPassword) apply(s *State) subject.Code {
	u := s.users[o.Name]
	if u == nil {
		return subject.CodeNoName
	}
	u.Password = o.Password
	s.revoke(u, Token.isLogin)
	return subject.CodeOK
}

func (o SetRole) apply(s *State) subject.Code {
	u := s.users[o.Name]
	if u == nil || !s.has(o.Membership) {
		return subject.CodeNoName
	}
	u.setRole(o.Membership)
	return subject.CodeOK
}

// has reports whether the place of a role exists.
func (s *State) has(m Membership) bool { return m.Project == "" || s.projects[m.Project] != nil }

func byProject(a, b Membership) int { return strings.Compare(a.Project, b.Project) }

func (u *User) setRole(m Membership) {
	u.Roles = without(u.Roles, func(old Membership) bool { return old.Project == m.Project })
	if m.Role != scstore.RoleNone {
		u.Roles = append(u.Roles, m)
		slices.SortFunc(u.Roles, byProject)
	}
}

// User returns a user.
func (s *State) User(name string) (User, bool) { return get(s.users, name) }

// Users returns the users by name.
func (s *State) Users() []User { return all(s.users) }

// UserName returns the name of the user with this name, or else with this id.
func (s *State) UserName(id string) (name string, ok bool) {
	return nameOf(s.users, id, func(u *User) ID { return u.ID })
}

// Members returns the roles in a project, by user.
func (s *State) Members(project string) map[string]scstore.Role {
	members := map[string]scstore.Role{}
	for _, u := range s.Users() {
		if m, _ := subject.Find(u.Roles, Membership{Project: project}, byProject); m != nil {
			members[u.Name] = m.Role
		}
	}
	return members
}
