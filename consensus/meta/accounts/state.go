package accounts

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits.
const (
	MaxUsers        = 1024
	MaxProjects     = 256
	MaxTokens       = 256 // of a user
	MaxNetworks     = 64  // of a project
	MaxReservations = 256 // of a project
	MaxNameBytes    = 64  // of a user or a project
	MaxTextBytes    = 200 // of a note or a password's hash
)

// ID identifies a user, a project or a reservation. It is random.
type ID [16]byte

// String returns the id in hexadecimal digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// State has users and projects. Its exported methods are queries.
type State struct {
	users    map[string]*User
	projects map[string]*Project
	byToken  map[Digest]*User // derived
}

// Subject is a State with the methods that only package meta calls.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State) Subject {
	*s = State{map[string]*User{}, map[string]*Project{}, map[Digest]*User{}}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result {
	return subject.Result{Code: o.(op).apply(s.State)}
}

// Empty implements subject.Part.
func (s Subject) Empty() bool { return len(s.users)+len(s.projects) == 0 }

// Check implements subject.Part.
func (s Subject) Check() error {
	tokens, networks := 0, map[string]bool{}
	for _, u := range s.Users() {
		badRole := func(m Membership) bool { return m.validate() != nil || m.Role == scstore.RoleNone || !s.has(m) }
		badToken := func(t Token) bool { return t.validate() != nil || s.byToken[t.Digest] != s.users[u.Name] }
		if validateUser(u.Name) != nil || !subject.Rising(u.Roles, byProject) || slices.ContainsFunc(u.Roles, badRole) || slices.ContainsFunc(u.Tokens, badToken) {
			return subject.Corruptf("user %q", u.Name)
		}
		tokens += len(u.Tokens)
	}
	if tokens != len(s.byToken) {
		return subject.Corruptf("%d tokens with %d digests", tokens, len(s.byToken))
	}
	for _, p := range s.Projects() {
		bad := SetProject{p.ID, p.Name, p.Quota, p.Networks}.validate() != nil || slices.ContainsFunc(p.Reservations, func(r Reservation) bool { return r.validate() != nil })
		for _, name := range p.Networks {
			bad, networks[name] = bad || networks[name], true
		}
		if bad {
			return subject.Corruptf("project %q", p.Name)
		}
	}
	return nil
}

var plainName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// An e-mail address has a dot in its domain, so that no account looks like a local caller, root@ams1.
var userName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._+-]*(@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+)?$`)

// PlainName reports whether a user may have a name below subject.LevelScopes.
func PlainName(name string) bool { return plainName.MatchString(name) }

func validateUser(name string) error {
	if len(name) > MaxNameBytes || !userName.MatchString(name) {
		return scstore.Hint(fmt.Errorf("name %.80q: %w", name, scstore.ErrInvalid), "use up to %d ASCII letters, digits, '.', '_', '-' and '+', or an e-mail address, and begin with a letter or a digit", MaxNameBytes)
	}
	return nil
}

func validateName(name string) error {
	if len(name) > MaxNameBytes || !plainName.MatchString(name) {
		return scstore.Hint(fmt.Errorf("name %.80q: %w", name, scstore.ErrInvalid), "use up to %d ASCII letters, digits, '.', '_' and '-', and begin with a letter or a digit", MaxNameBytes)
	}
	return nil
}

func validateText(what, text string) error {
	if len(text) > MaxTextBytes || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' }) {
		return fmt.Errorf("the %s is not one line of up to %d bytes: %w", what, MaxTextBytes, scstore.ErrInvalid)
	}
	return nil
}

// without returns a copy of a list that lacks some items.
func without[T any](list []T, which func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), which)
}

func get[T any](records map[string]*T, name string) (record T, ok bool) {
	if r := records[name]; r != nil {
		return *r, true
	}
	return record, false
}

func all[T any](records map[string]*T) (list []T) {
	for _, name := range subject.SortedBy(records, strings.Compare) {
		list = append(list, *records[name])
	}
	return list
}

func nameOf[T any](records map[string]*T, text string, id func(*T) ID) (string, bool) {
	if records[text] != nil {
		return text, true
	}
	for _, name := range subject.SortedBy(records, strings.Compare) {
		if id(records[name]).String() == text {
			return name, true
		}
	}
	return "", false
}
