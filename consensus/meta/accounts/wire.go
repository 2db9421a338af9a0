package accounts

import (
	"strings"

	"scstore/consensus/meta/internal/subject"
)

// Operations and records have their fields in the order of their types. Texts and lists begin with a
// length of 2 bytes. The state has the users by name, then the projects by name.
//
//	user         16 id, name, hash, 8 time, memberships, tokens
//	membership   project, 1 role
//	token        32 digest, 1 kind, note, 8 time, 8 end
//	project      16 id, name, amount, networks, reservations
//	amount       8 volumes, 8 bytes, 8 VMs, 8 memory, 8 processors
//	reservation  16 id, amount, 8 end

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Table(c, s.users, MaxUsers, strings.Compare, func(u *User) string { return u.Name }, func(c *subject.Codec, u *User) {
		c.Fixed(u.ID[:])
		wireName(c, &u.Name)
		wireText(c, &u.Password)
		subject.Number(c, &u.CreatedAtMs)
		subject.List(c, &u.Roles, MaxProjects+1, wireMembership)
		subject.List(c, &u.Tokens, MaxTokens, wireToken)
		if c.Mode == subject.Reading {
			for _, t := range u.Tokens {
				s.byToken[t.Digest] = u
			}
		}
	})
	subject.Table(c, s.projects, MaxProjects, strings.Compare, func(p *Project) string { return p.Name }, func(c *subject.Codec, p *Project) {
		c.Fixed(p.ID[:])
		wireName(c, &p.Name)
		wireAmount(c, &p.Quota)
		subject.List(c, &p.Networks, MaxNetworks, wireName)
		subject.List(c, &p.Reservations, MaxReservations, wireReservation)
	})
}

func wireName(c *subject.Codec, name *string) { subject.Text(c, name, MaxNameBytes) }

func wireText(c *subject.Codec, text *string) { subject.Text(c, text, MaxTextBytes) }

func wireMembership(c *subject.Codec, m *Membership) {
	wireName(c, &m.Project)
	subject.Octet(c, &m.Role)
}

func wireToken(c *subject.Codec, t *Token) {
	c.Fixed(t.Digest[:])
	subject.Octet(c, &t.Kind)
	wireText(c, &t.Note)
	subject.Number(c, &t.CreatedAtMs)
	subject.Number(c, &t.ExpiresAtMs)
}

func wireAmount(c *subject.Codec, a *Amount) {
	for _, n := range a.fields() {
		subject.Number(c, n)
	}
}

func wireReservation(c *subject.Codec, r *Reservation) {
	c.Fixed(r.ID[:])
	wireAmount(c, &r.Amount)
	subject.Number(c, &r.ExpiresAtMs)
}

func (o AddUser) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	wireName(c, &o.Name)
	wireText(c, &o.Password)
	subject.Number(c, &o.CreatedAtMs)
	wireMembership(c, &o.Membership)
	return o
}

func (o RemoveUser) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Name)
	return o
}

func (o SetPassword) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Name)
	wireText(c, &o.Password)
	return o
}

func (o SetRole) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Name)
	wireMembership(c, &o.Membership)
	return o
}

func (o AddToken) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Name)
	c.Fixed(o.ID[:])
	wireText(c, &o.Password)
	wireToken(c, &o.Token)
	return o
}

func (o RevokeToken) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Digest[:])
	return o
}

func (o SetProject) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	wireName(c, &o.Name)
	wireAmount(c, &o.Quota)
	subject.List(c, &o.Networks, MaxNetworks, wireName)
	return o
}

func (o RemoveProject) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Name)
	return o
}

func (o Reserve) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Project)
	wireReservation(c, &o.Reservation)
	subject.Number(c, &o.NowMs)
	return o
}

func (o Unreserve) wire(c *subject.Codec) subject.Op {
	wireName(c, &o.Project)
	c.Fixed(o.ID[:])
	return o
}
