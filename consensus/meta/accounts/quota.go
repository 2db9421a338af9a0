package accounts

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Amount is a quota, or a use of it. No field is negative.
type Amount struct{ Volumes, Bytes, Machines, MemoryBytes, CPUs int64 }

// units names the fields of an Amount.
var units = [...]string{"volumes", "bytes", "machines", "bytes of memory", "processors"}

func (a *Amount) fields() [len(units)]*int64 {
	return [...]*int64{&a.Volumes, &a.Bytes, &a.Machines, &a.MemoryBytes, &a.CPUs}
}

func (a Amount) validate() error {
	for i, n := range a.fields() {
		if *n < 0 {
			return fmt.Errorf("%d %s: %w", *n, units[i], scstore.ErrInvalid)
		}
	}
	return nil
}

// Plus returns the sum, which does not overflow.
func (a Amount) Plus(b Amount) Amount {
	for i, n := range a.fields() {
		*n += min(*b.fields()[i], math.MaxInt64-*n)
	}
	return a
}

// Excess describes a limit of the quota a that has no room for more; empty if all have.
func (a Amount) Excess(used, more Amount) string {
	for i, limit := range a.fields() {
		if u, m := *used.fields()[i], *more.fields()[i]; *limit > 0 && m > 0 && m > *limit-u {
			if rest, isSize := strings.CutPrefix(units[i], "bytes"); isSize {
				return fmt.Sprintf("%s%s; it has %s, and this needs %s more", sizeText(*limit), rest, sizeText(u), sizeText(m))
			}
			return fmt.Sprintf("%d %s; it has %d, and this needs %d more", *limit, units[i], u, m)
		}
	}
	return ""
}

func sizeText(n int64) string {
	switch {
	case n >= 1<<30:
		return fmt.Sprintf("%.2f GiB", float64(n)/(1<<30))
	case n >= 1<<20:
		return fmt.Sprintf("%.2f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprint(n, " bytes")
}

// Reservation is an amount that a request is about to add to a project.
type Reservation struct {
	ID ID
	Amount
	ExpiresAtMs int64
}

// Reserve appends a reservation. At MaxReservations, those that have expired at NowMs make room. Repeating
// it has no effect. Errors: ErrNotFound, ErrNoSpace.
type Reserve struct {
	Project     string
	Reservation Reservation
	NowMs       int64
}

// Unreserve removes a reservation. It is no error if there is none.
type Unreserve struct {
	Project string
	ID      ID
}

func (o Reserve) validate() error {
	return subject.ValidateAll(validateName(o.Project), o.Reservation.validate())
}

func (o Unreserve) validate() error { return validateName(o.Project) }

func (o Reserve) apply(s *State) subject.Code {
	p := s.projects[o.Project]
	switch {
	case p == nil:
		return subject.CodeNoName
	case slices.Contains(p.Reservations, o.Reservation):
		return subject.CodeOK
	case len(p.Reservations) == MaxReservations:
		p.Reservations = without(p.Reservations, func(r Reservation) bool { return r.ExpiresAtMs <= o.NowMs })
	}
	if len(p.Reservations) == MaxReservations {
		return subject.CodeLimit
	}
	p.Reservations = append(slices.Clip(p.Reservations), o.Reservation)
	return subject.CodeOK
}

func (o Unreserve) apply(s *State) subject.Code {
	if p := s.projects[o.Project]; p != nil {
		p.Reservations = without(p.Reservations, func(r Reservation) bool { return r.ID == o.ID })
	}
	return subject.CodeOK
}

// ReservedBefore adds up the reservations that came before one, and have not expired.
func (p *Project) ReservedBefore(id ID, nowMs int64) (sum Amount) {
	for _, r := range p.Reservations {
		if r.ID == id {
			break
		}
		if r.ExpiresAtMs > nowMs {
			sum = sum.Plus(r.Amount)
		}
	}
	return sum
}
