package accounts

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Project is a top folder of the names, with a quota.
type Project struct {
	ID           ID
	Name         string
	Quota        Amount        // 0: no limit
	Networks     []string      // by name; they need not exist
	Reservations []Reservation // in the order of the log

	CountsSnapshots bool // see CountSnapshots
}

// SetProject creates a project, or changes the one with this name and id. Errors: ErrExists (the name, a
// network), ErrNoSpace.
type SetProject struct {
	ID       ID
	Name     string
	Quota    Amount
	Networks []string
}

// RemoveProject removes a project and all roles in it. Errors: ErrNotFound.
type RemoveProject struct{ Name string }

func (o SetProject) validate() error {
	if len(o.Networks) > MaxNetworks {
		return fmt.Errorf("%d networks, want at most %d: %w", len(o.Networks), MaxNetworks, scstore.ErrInvalid)
	}
	for _, name := range o.Networks {
		if err := validateName(name); err != nil {
			return err
		}
	}
	return subject.ValidateAll(validateName(o.Name), o.Quota.validate(), subject.ValidateRising("networks", o.Networks))
}

func (o RemoveProject) validate() error { return validateName(o.Name) }

func (o SetProject) apply(s *State) subject.Code {
	old, known := s.Project(o.Name)
	taken := func(network string) bool { return cmp.Or(s.NetworkProject(network), o.Name) != o.Name }
	switch {
	case known && old.ID != o.ID, slices.ContainsFunc(o.Networks, taken):
		return subject.CodeNameTaken
	case !known && len(s.projects) >= MaxProjects:
		return subject.CodeLimit
	}
	s.projects[o.Name] = &Project{ID: o.ID, Name: o.Name, Quota: o.Quota, Networks: slices.Clone(o.Networks), Reservations: old.Reservations, CountsSnapshots: old.CountsSnapshots}
	return subject.CodeOK
}

func (o RemoveProject) apply(s *State) subject.Code {
	if s.projects[o.Name] == nil {
		return subject.CodeNoName
	}
	for _, u := range s.Users() {
		s.users[u.Name].setRole(Membership{Project: o.Name})
	}
	delete(s.projects, o.Name)
	return subject.CodeOK
}

// Project returns a project.
func (s *State) Project(name string) (Project, bool) { return get(s.projects, name) }

// Projects returns the projects by name.
func (s *State) Projects() []Project { return all(s.projects) }

// ProjectName is UserName for a project.
func (s *State) ProjectName(id string) (name string, ok bool) {
	return nameOf(s.projects, id, func(p *Project) ID { return p.ID })
}

// NetworkProject returns the project of a network; empty if it has none.
func (s *State) NetworkProject(network string) string {
	for _, p := range s.Projects() {
		if slices.Contains(p.Networks, network) {
			return p.Name
		}
	}
	return ""
}

// ProjectsDigest returns a value that changes when a project is created or removed.
func (s *State) ProjectsDigest() (sum ID) {
	for _, p := range s.projects {
		for i := range sum {
			sum[i] ^= p.ID[i]
		}
	}
	return sum
}
