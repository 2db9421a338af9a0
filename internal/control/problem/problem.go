// Package problem declares the problems that a host can have, and keeps the set of those that it has now.
//
// A problem is a condition that lasts until somebody or something mends it. Each Kind is declared once, in the catalogue.
// Features report problems to the Board, and status, doctor, the events, the metrics and the web page all read them there.
// What only an examination finds, such as a mistake in libvirt's set-up, is a finding of doctor or scrub.
//
// Concurrency: the methods of Board and Probe are safe for concurrent use.
package problem

import (
	"cmp"
	"maps"
	"strings"
	"time"

	"scstore/internal/api"
)

// Kind is a kind of problem. Its texts may have placeholders such as {name}.
type Kind struct {
	// Code identifies the kind in the API, in metrics and in the manual. Programs depend on it, so it never changes.
	Code     string
	Severity api.Severity
	Text     string
	Remedy   string
	// Event is the text of its events, if Text speaks of "this host" or changes while the problem lasts.
	Event string
	// Grace is how long it is shown nowhere, because a move or a restart causes it for a moment.
	Grace time.Duration
	// Delay is how long it is shown before it also becomes an event.
	Delay time.Duration
	// ExplainedBy are the kinds that can cause this one. While one of them is present, this one is listed after the others.
	ExplainedBy []*Kind

	rank int // its place in the catalogue
}

// Values has the text for each placeholder. {name} is the subject, unless it is given here.
type Values map[string]string

// Problem is one occurrence of a kind.
type Problem struct {
	api.Finding
	Kind *Kind
	// About is the subject of its events: the name of a host, a volume or a VM. It identifies the problem, together with its
	// kind and with Key.
	About string
	Key   string
	// Quiet says that this host makes no event of it. Every host follows the problems of a volume, and its owner announces them.
	Quiet bool
	// Mild says that it is too slight to explain other problems.
	Mild bool

	event string
}

// Of returns a problem of this kind. Values are inserted as they are, even if they look like placeholders.
func (k *Kind) Of(subject string, values Values) Problem {
	var pairs []string
	for placeholder, value := range values {
		pairs = append(pairs, "{"+placeholder+"}", value)
	}
	fill := strings.NewReplacer(append(pairs, "{name}", subject)...).Replace
	finding := api.Finding{Code: k.Code, Severity: k.Severity, Subject: subject, Message: fill(k.Text), Hint: fill(k.Remedy)}
	return Problem{Finding: finding, Kind: k, About: subject, event: fill(cmp.Or(k.Event, k.Text))}
}

// OfHost is Of for a problem whose events are about a host. The placeholder {host} is that host's name.
func (k *Kind) OfHost(host, subject string, values Values) Problem {
	all := Values{"host": host}
	maps.Copy(all, values)
	p := k.Of(subject, all)
	p.About = host
	return p
}

// Findings returns problems as the API has them.
func Findings(problems []Problem) (list []api.Finding) {
	for _, p := range problems {
		list = append(list, p.Finding)
	}
	return list
}

// AnnouncedIf returns some problems after it has made them quiet unless a condition holds.
func AnnouncedIf(announced bool, problems ...Problem) []Problem {
	for i := range problems {
		problems[i].Quiet = !announced
	}
	return problems
}
