package cloud

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/annex"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/frontend/openstack/seq"
)

// Limits of records.
const (
	MaxRecords  = 1 << 14 // of one kind in a project
	MaxMetadata = 128
	MaxTags     = 50
)

// Head is what all records have. Records are stored as JSON under the key openstack/KIND/ID, so their fields keep
// their names.
type Head struct {
	ID          string
	Project     string            `json:",omitempty"` // its name
	Owner       string            `json:",omitempty"` // its id, which a later project of that name does not have
	Name        string            `json:",omitempty"` // as it is shown
	Description string            `json:",omitempty"`
	Tags        []string          `json:",omitempty"`
	Metadata    map[string]string `json:",omitempty"`
	Revision    int
	Created     time.Time
	Updated     time.Time
}

// Header makes each type that embeds a Head a Record.
func (h Head) Header() Head { return h }

func (h *Head) edit() *Head { return h }

// NewHead returns the head of a new object of the token's project.
func (c *Call) NewHead(name string) Head {
	at := Now()
	return Head{ID: NewID(), Project: c.Project, Name: name, Created: at, Updated: at}
}

// Now returns the time for a record.
func Now() time.Time { return wallclock.Now().UTC() }

// Check checks what people have written.
func (h *Head) Check() error {
	if len(h.Metadata) > MaxMetadata || len(h.Tags) > MaxTags {
		return Fail(http.StatusForbidden, "An object has at most %d items of metadata, and %d tags.", MaxMetadata, MaxTags)
	}
	errs := []error{CheckText("name", h.Name, false), CheckText("description", h.Description, false)}
	for key, value := range h.Metadata {
		errs = append(errs, CheckText("key of the metadata", key, true), CheckText("value of the metadata", value, false))
	}
	for _, tag := range h.Tags {
		errs = append(errs, CheckText("tag", tag, true))
	}
	return cmp.Or(errs...)
}

// Items returns the metadata, which are never nil.
func (h Head) Items() map[string]string {
	if h.Metadata == nil {
		return map[string]string{}
	}
	return h.Metadata
}

// Record is a struct that embeds a Head.
type Record interface{ Header() Head }

// Table has the records of one kind. Those that it returns are shared, and must not be changed.
type Table[T Record] struct {
	Kind  string // for people, and in the key
	Quiet bool   // its changes are no events

	cache Local[decodedTable[T]]
}

// decodedTable is a table as one host has last read it.
type decodedTable[T Record] struct {
	mu       sync.Mutex
	version  uint64      // of the annex
	projects accounts.ID // their digest
	list     []T         // the newest first
	decoded  map[uint64]T
}

func (t *Table[T]) prefix() string { return "openstack/" + strings.ToLower(t.Kind) + "/" }

// All returns the records as this host has applied them, the newest first.
func (t *Table[T]) All(c *Call) []T {
	d := t.cache.Of(c)
	d.mu.Lock()
	defer d.mu.Unlock()
	var entries []annex.Entry
	was, projects := d.version, d.projects
	c.Namespace(func(s *meta.State) {
		if d.version, d.projects = s.Annex().Version(), s.Accounts().ProjectsDigest(); d.version != was || d.projects != projects {
			entries = s.Annex().Unordered(t.prefix())
		}
	})
	if d.projects != projects {
		d.decoded = nil
	} else if d.version == was {
		return d.list
	}
	decoded := make(map[uint64]T, len(entries))
	for _, e := range entries {
		if v, known := d.decoded[e.Version]; known || t.decode(c, e, &v) {
			decoded[e.Version] = v
		}
	}
	d.decoded, d.list = decoded, slices.SortedFunc(maps.Values(decoded), NewestFirst[T])
	return d.list
}

// In returns the records of a state in any order, for a caller outside of this API.
func (t *Table[T]) In(s *annex.State) (list []T) {
	for _, e := range s.Unordered(t.prefix()) {
		var v T
		if json.Unmarshal([]byte(e.Value), &v) == nil {
			list = append(list, v)
		}
	}
	return list
}

func headIn[T Record](v *T) *Head { return any(v).(interface{ edit() *Head }).edit() }

// removedProject stands for the project of a record that is left of a removed one. No project has this name.
const removedProject = "/"

// decode reads a record.
func (t *Table[T]) decode(c *Call, e annex.Entry, v *T) bool {
	err := json.Unmarshal([]byte(e.Value), v)
	if h := headIn(v); h.Owner != "" && h.Owner != c.ProjectID(h.Project) {
		h.Project = removedProject
	}
	return err == nil
}

// adopt writes the id of its project into each record of an earlier release, and changes nothing else.
func (t *Table[T]) adopt(c *Call) error {
	for _, old := range seq.Where(t.All(c), func(v T) bool { return v.Header().Owner == "" && c.ProjectID(v.Header().Project) != "" }) {
		var v T
		if e := t.entry(c, old.Header().ID); t.decode(c, e, &v) && v.Header().Owner == "" {
			headIn(&v).Owner = c.ProjectID(v.Header().Project)
			text, _ := json.Marshal(v) // records are plain values
			e.Value = string(text)
			if r, err := t.put(c, e); err != nil && r.Code != meta.CodeStale {
				return err
			}
		}
	}
	return nil
}

// NewestFirst is the usual order of lists.
func NewestFirst[T Record](a, b T) int {
	return cmp.Or(b.Header().Created.Compare(a.Header().Created), cmp.Compare(a.Header().ID, b.Header().ID))
}

func (t *Table[T]) entry(c *Call, id string) (e annex.Entry) {
	c.Namespace(func(s *meta.State) { e = s.Annex().Entry(t.prefix() + id) })
	return e
}

// Lookup returns a record of any project. It is not shared.
func (t *Table[T]) Lookup(c *Call, id string) (v T, found bool) {
	e := t.entry(c, id)
	return v, e.Version != 0 && t.decode(c, e, &v)
}

// Seen returns the item with an id if the request may see it.
func Seen[T Record](c *Call, kind string, list []T, id string) (T, error) {
	v, found := seq.Find(list, func(v T) bool { return v.Header().ID == id && c.Sees(v.Header().Project) })
	if !found {
		return v, Missing(kind, id)
	}
	return v, nil
}

// Visible returns the items of a list that the request lists.
func Visible[T Record](c *Call, list []T) []T {
	return seq.Where(list, func(v T) bool { return c.Lists(v.Header().Project) })
}

// Get returns a record that the request may see.
func (t *Table[T]) Get(c *Call, id string) (T, error) { return Seen(c, t.Kind, t.All(c), id) }

func (t *Table[T]) put(c *Call, e annex.Entry) (meta.Result, error) {
	ctx, raised := retry.Begin(c.Ctx, 0, nil), false
	if c.Namespace(func(s *meta.State) { raised = s.Level() >= meta.LevelAnnex }); !raised {
		if _, err := c.Log.Raise(ctx, meta.GroupNamespace, meta.LevelAnnex); err != nil {
			return meta.Result{}, err
		}
	}
	return c.Log.Propose(ctx, meta.GroupNamespace, annex.Put{Entry: e})
}

// Count returns how many records fit.
func (t *Table[T]) Count(c *Call, f func(Head) bool) (n int64) {
	list := t.All(c)
	for i := range list {
		if f(list[i].Header()) {
			n++
		}
	}
	return n
}

// Add writes a new record.
func (t *Table[T]) Add(c *Call, v T) error {
	if project := v.Header().Project; t.Count(c, func(h Head) bool { return h.Project == project }) >= MaxRecords {
		return Fail(http.StatusForbidden, "Quota exceeded: a project has at most %d objects of a kind.", MaxRecords)
	}
	_, err := t.change(c, v, func(_ *T, stored bool) error {
		if stored {
			return Conflict("%s %.80s already exists.", t.Kind, v.Header().ID)
		}
		return nil
	})
	return err
}

// Claim adds a record unless another one has what it wants. The later of two hosts always sees the other's record.
func (t *Table[T]) Claim(c *Call, v T, clashes func(T) bool) (won bool, err error) {
	if err := t.Add(c, v); err != nil {
		return false, err
	}
	if slices.ContainsFunc(t.All(c), func(other T) bool { return other.Header().ID != v.Header().ID && clashes(other) }) {
		return false, t.Remove(c, v.Header().ID)
	}
	return true, nil
}

// Owned returns the object that get finds if the request may change it.
func Owned[T Record](c *Call, get func(*Call, string) (T, error), id string) (T, error) {
	v, err := get(c, id)
	if err == nil {
		err = c.Changes(v.Header().Project)
	}
	return v, err
}

// Update changes the record of an object, and returns it. v stands for the record if the object has none yet.
func (t *Table[T]) Update(c *Call, v T, f func(*T) error) (T, error) {
	return t.change(c, v, func(next *T, stored bool) error {
		if !stored && v.Header().Revision > 0 {
			return Missing(t.Kind, v.Header().ID)
		}
		return f(next)
	})
}

// change repeats f until no other host has written the record meanwhile.
func (t *Table[T]) change(c *Call, v T, f func(v *T, stored bool) error) (T, error) {
	first, _ := json.Marshal(v) // records are plain values
	for {
		var next T
		e := t.entry(c, v.Header().ID)
		if err := json.Unmarshal([]byte(cmp.Or(e.Value, string(first))), &next); err != nil {
			return next, fmt.Errorf("read %s: %w", e.Key, err)
		}
		h := headIn(&next)
		project := h.Project
		err := f(&next, e.Version != 0)
		if err == nil {
			err = h.Check()
		}
		if err != nil {
			return next, err
		}
		if h.Owner == "" || h.Project != project {
			h.Owner = c.ProjectID(h.Project)
		}
		h.Revision, h.Updated = h.Revision+1, Now()
		text, _ := json.Marshal(next)
		e.Value = string(text)
		if r, err := t.put(c, e); r.Code != meta.CodeStale {
			t.tell(c, *h, map[bool]string{true: "created", false: "changed"}[e.Version == 0 && !h.Created.Equal(Epoch)], err)
			return next, err
		}
	}
}

// Remove removes a record, if there is one.
func (t *Table[T]) Remove(c *Call, id string) error {
	for {
		var v T
		e := t.entry(c, id)
		if e.Version == 0 {
			return nil
		}
		_ = t.decode(c, e, &v) // only for the event
		e.Value = ""
		if r, err := t.put(c, e); r.Code != meta.CodeStale {
			t.tell(c, v.Header(), "removed", err)
			return err
		}
	}
}

// tell reports a change by a request as an event. Jobs report their own.
func (t *Table[T]) tell(c *Call, h Head, what string, err error) {
	if c.Writer == nil || c.Tell == nil || err != nil || t.Quiet {
		return
	}
	kind, subject := strings.ToLower(t.Kind), strings.TrimPrefix(h.Project+"/"+Slug(h.Name, h.ID), "/")
	c.Tell(c.Ctx, api.Event{
		Kind: api.EventCloud, Subject: subject, Text: fmt.Sprintf("%s %s was %s", kind, subject, what),
		Fields: map[string]string{"type": kind, "id": h.ID, "method": c.Request.Method, "request": c.Writer.Header().Get("X-Openstack-Request-Id")},
	})
}

// Editor reads the head of the object in a request's path. With a function, it changes that first.
type Editor func(c *Call, change func(*Head) error) (Head, error)

// EditorOf returns the editor for the objects that get finds.
func EditorOf[T Record](t *Table[T], get func(*Call, string) (T, error)) Editor {
	return func(c *Call, change func(*Head) error) (Head, error) {
		v, err := get(c, c.ID())
		if err == nil && change != nil {
			if err = c.Changes(v.Header().Project); err == nil {
				v, err = t.Update(c, v, func(v *T) error { return change(headIn(v)) })
			}
		}
		return v.Header(), err
	}
}

// Orphan reports whether a record is of a project that was removed.
func (c *Call) Orphan(h Head) bool { return h.Project != "" && c.ProjectID(h.Project) == "" }

// DropOrphans removes the records of removed projects.
func (t *Table[T]) DropOrphans(c *Call) (err error) {
	for _, v := range seq.Where(t.All(c), func(v T) bool { return c.Orphan(v.Header()) }) {
		err = errors.Join(err, t.Remove(c, v.Header().ID))
	}
	return errors.Join(err, t.adopt(c))
}
