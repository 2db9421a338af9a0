package schedules

import (
	"strings"

	"scstore/consensus/meta/internal/subject"
)

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Table(c, s.policies, MaxPolicies, strings.Compare, func(p *Policy) string { return p.Name }, func(c *subject.Codec, p *Policy) {
		if p.wire(c); s.group.Level >= subject.LevelOrigins {
			p.By.wire(c)
		}
	})
	subject.Table(c, s.rests, MaxRests, strings.Compare, func(r *Rest) string { return r.Machine }, func(c *subject.Codec, r *Rest) {
		wireName(c, &r.Machine)
		subject.Octet(c, &r.Cause)
		subject.Word(c, &r.Failures)
		subject.Number(c, &r.LeftMs)
		subject.Number(c, &r.Renewal)
	})
	subject.List(c, &s.decisions, MaxDecisions, func(c *subject.Codec, d *Decision) { d.wire(c) })
	subject.Text(c, &s.prices, MaxPricesBytes)
}

func wireName(c *subject.Codec, name *string) { subject.Text(c, name, subject.MaxNameBytes+1) }

func (p *Policy) wire(c *subject.Codec) {
	wireName(c, &p.Name)
	subject.Octet(c, &p.Mode)
	subject.Short(c, &p.Hours.From)
	subject.Short(c, &p.Hours.To)
	subject.Octet(c, &p.Priority)
	subject.List(c, &p.Near, MaxRules, wireName)
	subject.List(c, &p.Apart, MaxRules, wireName)
	subject.List(c, &p.Sites, MaxRules, subject.WireSite)
}

func (d *Decision) wire(c *subject.Codec) {
	subject.Number(c, &d.Number)
	subject.WireDisk(c, &d.Host)
	subject.Text(c, &d.By, MaxTextBytes)
	subject.Number(c, &d.AtMs)
	subject.Octet(c, &d.Cause)
	subject.Text(c, &d.Reason, MaxTextBytes)
	subject.List(c, &d.Moves, MaxMoves, func(c *subject.Codec, m *Move) {
		wireName(c, &m.Machine)
		subject.WireDisk(c, &m.From)
		subject.WireDisk(c, &m.To)
	})
	c.Flag(&d.Open)
	subject.Text(c, &d.Error, MaxTextBytes)
}

func (o SetPolicy) wire(c *subject.Codec) subject.Op {
	o.Policy.wire(c)
	c.Flag(&o.Wake)
	return o
}

func (o SetPrices) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Text, MaxPricesBytes)
	return o
}

func (o Decide) wire(c *subject.Codec) subject.Op {
	o.Decision.wire(c)
	subject.Number(c, &o.RestMs)
	return o
}

func (o Conclude) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.Number)
	subject.Text(c, &o.Error, MaxTextBytes)
	subject.Number(c, &o.RestMs)
	return o
}
