package account

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/wallclock"
)

// users has the calls about users.
type users struct {
	records
	passwords *passwords
}

func describeUser(u accounts.User) api.User {
	out := api.User{Name: u.Name, ID: u.ID.String(), Roles: []api.Membership{}, Password: u.Password != "", CreatedAt: time.UnixMilli(u.CreatedAtMs).UTC()}
	for _, m := range u.Roles {
		out.Roles = append(out.Roles, api.Membership(m))
	}
	for _, t := range u.Tokens {
		if !expired(t) {
			out.Tokens++
		}
	}
	return out
}

// Users lists the users.
func (a users) Users(ctx context.Context) ([]api.User, error) {
	list := []api.User{}
	err := a.current(ctx, func(s *accounts.State) {
		for _, u := range s.Users() {
			list = append(list, describeUser(u))
		}
	})
	return list, err
}

// AddUser adds a user.
func (a users) AddUser(ctx context.Context, req api.AddUser) (_ api.User, err error) {
	op := accounts.AddUser{ID: newID(), Name: req.Name, CreatedAtMs: wallclock.Now().UnixMilli(), Membership: accounts.Membership{Project: req.Project, Role: req.Role}}
	if req.Project != "" {
		_, err = a.project(ctx, req.Project)
	}
	if err == nil && req.Password != "" {
		op.Password, err = a.passwords.hash(ctx, req.Password)
	}
	if err == nil {
		err = a.create(ctx, op)
	}
	if err != nil {
		return api.User{}, fmt.Errorf("add user %q: %w", req.Name, err)
	}
	u, err := a.user(ctx, req.Name)
	return describeUser(u), err
}

// RemoveUser removes a user.
func (a users) RemoveUser(ctx context.Context, name string, dryRun bool) (api.User, error) {
	u, err := a.user(ctx, name)
	if err == nil && !dryRun {
		err = a.propose(ctx, accounts.RemoveUser{Name: name})
	}
	return describeUser(u), err
}

// SetPassword sets a password. A stolen token is not enough for that.
func (a users) SetPassword(ctx context.Context, name string, req api.Password) error {
	op := accounts.SetPassword{Name: name}
	u, err := a.user(ctx, name)
	if err == nil && caller.RightsOf(ctx).Cluster < scstore.RoleAdmin {
		err = a.passwords.check(ctx, attempt{user: name, address: "user " + name}, req.Old, u.Password)
	}
	if err == nil {
		op.Password, err = a.passwords.hash(ctx, req.New)
	}
	if err == nil {
		err = a.propose(ctx, op)
	}
	if err != nil {
		return fmt.Errorf("set the password: %w", err)
	}
	return nil
}

// SetRole gives or takes a role.
func (a users) SetRole(ctx context.Context, name string, req api.Membership) error {
	_, err := a.user(ctx, name)
	if err == nil && req.Project != "" {
		_, err = a.project(ctx, req.Project)
	}
	if err == nil {
		err = a.create(ctx, accounts.SetRole{Name: name, Membership: accounts.Membership(req)})
	}
	if err != nil {
		return fmt.Errorf("set the role: %w", err)
	}
	return nil
}
