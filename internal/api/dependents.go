package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"scstore"
)

// Dependent is something that would stop or be lost if a host were switched off.
type Dependent struct {
	Kind DependentKind `json:"kind"`
	Name string        `json:"name"`           // of the VM, volume, image, address or port; empty for a vote
	Why  string        `json:"why,omitempty"`  // a drain has not freed the host of it
	Hint string        `json:"hint,omitempty"` // what a person can do
}

// DependentKind says how something depends on a host.
type DependentKind string

// The kinds, in the order of lists.
const (
	DependsVM       DependentKind = "vm"       // the host has it
	DependsArriving DependentKind = "arriving" // a VM or a volume is on its way to the host
	DependsVolume   DependentKind = "volume"   // the host writes it, and no VM has it
	DependsCopy     DependentKind = "copy"     // no other host that stays has all of it
	DependsSync     DependentKind = "sync"     // its flushes wait for the host
	DependsAddress  DependentKind = "address"  // a public address of the host, which a port uses
	DependsNAT      DependentKind = "nat"      // a port of another host has TCP connections through the host
	DependsVote     DependentKind = "vote"
)

// String describes it in a few words.
func (d Dependent) String() string {
	text := map[DependentKind]string{
		DependsVM: "VM %s", DependsArriving: "%s, which is moving to it", DependsVolume: "volume %s", DependsCopy: "the only copy of %s",
		DependsSync: "the sync copy of %s", DependsAddress: "public address %s", DependsNAT: "NAT connections of port %s", DependsVote: "its vote%s",
	}[d.Kind]
	if text == "" { // of a later release
		text = string(d.Kind) + " %s"
	}
	if text = strings.Replace(text, "%s", d.Name, 1); d.Why != "" {
		text += " (" + d.Why + ")"
	}
	return text
}

// maxNamed is how many dependents a message names.
const maxNamed = 3

// NameDependents describes the first few of a list.
func NameDependents(list []Dependent) string {
	var names []string
	for _, d := range list[:min(len(list), maxNamed)] {
		names = append(names, d.String())
	}
	if more := len(list) - maxNamed; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// Drain is a host that is being drained.
type Drain struct {
	Host       string      `json:"host"`       // SITE/HOST
	Dependents []Dependent `json:"dependents"` // empty: it can be switched off
}

// Acquire asks a host for a complete copy of a volume, an image or a branch, with its snapshots and bases.
type Acquire struct {
	ID scstore.VolumeID `json:"id"`
}

// dependentsRoutes adds the paths for the calls of Scheduling about what depends on hosts.
func (s *Server) dependentsRoutes(mux router) {
	serveCall(mux, "GET /v1/hosts/{name}/dependents", func(r *http.Request) ([]Dependent, error) {
		return s.service.Dependents(r.Context(), r.PathValue("name"))
	})
	mux.HandleFunc("POST /v1/copies", func(w http.ResponseWriter, r *http.Request) {
		var req Acquire
		if err := decodeBody(w, r, &req); err != nil {
			s.fail(w, r, err)
			return
		}
		s.lines(w, r, "copy", func(ctx context.Context, l *Line, progress func(done, total int64)) error {
			l.Acquired = &req
			return s.service.Acquire(ctx, req.ID, progress)
		})
	})
}

// Dependents lists what would stop or be lost without a host.
func (c *Client) Dependents(ctx context.Context, host string) ([]Dependent, error) {
	return call[[]Dependent](ctx, c, http.MethodGet, "/v1/hosts/"+pathSegment(host)+"/dependents", nil)
}

// Acquire has the host fetch a complete copy.
func (c *Client) Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error {
	_, err := c.follow(ctx, http.MethodPost, "/v1/copies", Acquire{id}, progress)
	return err
}
