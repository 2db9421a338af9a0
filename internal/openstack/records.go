package openstack

import (
	"cmp"
	"context"
	"encoding/json"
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
	"scstore/internal/retry"
	"scstore/internal/wall"
)

// Limits of records.
const (
	MaxRecords  = 1 << 14 // of one kind in a project
	MaxMetadata = 128
	MaxTags     = 50
)

// head is what all records have. Records are stored as JSON under the key openstack/KIND/ID, so their fields keep
// their names.
type head struct {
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

func (h head) key() head    { return h }
func (h *head) edit() *head { return h }

// newHead returns the head of a new object of the token's project.
func (c *call) newHead(name string) head {
	at := now()
	return head{ID: newID(), Project: c.project, Name: name, Created: at, Updated: at}
}

func now() time.Time { return wall.Now().UTC() }

// check checks what people have written.
func (h *head) check() error {
	if len(h.Metadata) > MaxMetadata || len(h.Tags) > MaxTags {
		return fail(http.StatusForbidden, "An object has at most %d items of metadata, and %d tags.", MaxMetadata, MaxTags)
	}
	errs := []error{checkText("name", h.Name, false), checkText("description", h.Description, false)}
	for key, value := range h.Metadata {
		errs = append(errs, checkText("key of the metadata", key, true), checkText("value of the metadata", value, false))
	}
	for _, tag := range h.Tags {
		errs = append(errs, checkText("tag", tag, true))
	}
	return cmp.Or(errs...)
}

func (h head) metadata() map[string]string {
	if h.Metadata == nil {
		return map[string]string{}
	}
	return h.Metadata
}

type record interface{ key() head }

// table has the records of one kind. Those that it returns are shared, and must not be changed.
type table[T record] struct {
	log  Log
	kind string // for people, and in the key

	mu       sync.Mutex
	version  uint64      // of the annex
	projects accounts.ID // their digest
	list     []T         // the newest first
	decoded  map[uint64]T
}

func (t *table[T]) prefix() string { return "openstack/" + strings.ToLower(t.kind) + "/" }

// all returns the records as this host has applied them, the newest first.
func (t *table[T]) all() []T {
	t.mu.Lock()
	defer t.mu.Unlock()
	var entries []annex.Entry
	was, projects := t.version, t.projects
	_ = t.log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		if t.version, t.projects = s.Annex().Version(), s.Accounts().ProjectsDigest(); t.version != was || t.projects != projects {
			entries = s.Annex().Unordered(t.prefix())
		}
	})
	if t.projects != projects {
		t.decoded = nil
	} else if t.version == was {
		return t.list
	}
	decoded := make(map[uint64]T, len(entries))
	for _, e := range entries {
		if v, known := t.decoded[e.Version]; known || t.decode(e, &v) {
			decoded[e.Version] = v
		}
	}
	t.decoded, t.list = decoded, slices.SortedFunc(maps.Values(decoded), newestFirst[T])
	return t.list
}

func headIn[T record](v *T) *head { return any(v).(interface{ edit() *head }).edit() }

// removedProject stands for the project of a record that is left of a removed one. No project has this name.
const removedProject = "/"

// decode reads a record.
func (t *table[T]) decode(e annex.Entry, v *T) bool {
	err := json.Unmarshal([]byte(e.Value), v)
	if h := headIn(v); h.Owner != "" && h.Owner != projectID(t.log, h.Project) {
		h.Project = removedProject
	}
	return err == nil
}

// adopt writes the id of its project into each record of an earlier release, and changes nothing else.
func (t *table[T]) adopt(c *call) error {
	for _, old := range where(t.all(), func(v T) bool { return v.key().Owner == "" && c.projectID(v.key().Project) != "" }) {
		var v T
		if e := t.entry(old.key().ID); t.decode(e, &v) && v.key().Owner == "" {
			headIn(&v).Owner = c.projectID(v.key().Project)
			text, _ := json.Marshal(v) // records are plain values
			e.Value = string(text)
			if r, err := t.put(c.ctx, e); err != nil && r.Code != meta.CodeStale {
				return err
			}
		}
	}
	return nil
}

func newestFirst[T record](a, b T) int {
	return cmp.Or(b.key().Created.Compare(a.key().Created), cmp.Compare(a.key().ID, b.key().ID))
}

func (t *table[T]) entry(id string) (e annex.Entry) {
	_ = t.log.View(meta.GroupNamespace, func(s *meta.State) { e = s.Annex().Entry(t.prefix() + id) }) // as above
	return e
}

// lookup returns a record of any project. It is not shared.
func (t *table[T]) lookup(id string) (v T, found bool) {
	e := t.entry(id)
	return v, e.Version != 0 && t.decode(e, &v)
}

// seen returns the item with an id if the request may see it.
func seen[T record](c *call, kind string, list []T, id string) (T, error) {
	v, found := find(list, func(v T) bool { return v.key().ID == id && c.sees(v.key().Project) })
	if !found {
		return v, missing(kind, id)
	}
	return v, nil
}

// visible returns the items of a list that the request lists.
func visible[T record](c *call, list []T) []T {
	return where(list, func(v T) bool { return c.lists(v.key().Project) })
}

func (t *table[T]) get(c *call, id string) (T, error) { return seen(c, t.kind, t.all(), id) }

func (t *table[T]) put(ctx context.Context, e annex.Entry) (meta.Result, error) {
	ctx, raised := retry.Begin(ctx, 0, nil), false
	if _ = t.log.View(meta.GroupNamespace, func(s *meta.State) { raised = s.Level() >= meta.LevelAnnex }); !raised {
		if _, err := t.log.Raise(ctx, meta.GroupNamespace, meta.LevelAnnex); err != nil {
			return meta.Result{}, err
		}
	}
	return t.log.Propose(ctx, meta.GroupNamespace, annex.Put{Entry: e})
}

func count[T record](t *table[T], f func(head) bool) (n int64) {
	list := t.all()
	for i := range list {
		if f(list[i].key()) {
			n++
		}
	}
	return n
}

// add writes a new record.
func (t *table[T]) add(c *call, v T) error {
	if project := v.key().Project; count(t, func(h head) bool { return h.Project == project }) >= MaxRecords {
		return fail(http.StatusForbidden, "Quota exceeded: a project has at most %d objects of a kind.", MaxRecords)
	}
	_, err := t.change(c, v, func(_ *T, stored bool) error {
		if stored {
			return conflict("%s %.80s already exists.", t.kind, v.key().ID)
		}
		return nil
	})
	return err
}

// claim adds a record unless another one has what it wants. The later of two hosts always sees the other's record.
func (t *table[T]) claim(c *call, v T, clashes func(T) bool) (won bool, err error) {
	if err := t.add(c, v); err != nil {
		return false, err
	}
	if slices.ContainsFunc(t.all(), func(other T) bool { return other.key().ID != v.key().ID && clashes(other) }) {
		return false, t.remove(c, v.key().ID)
	}
	return true, nil
}

// owned returns the object that get finds if the request may change it.
func owned[T record](c *call, get func(*call, string) (T, error), id string) (T, error) {
	v, err := get(c, id)
	if err == nil {
		err = c.changes(v.key().Project)
	}
	return v, err
}

// update changes the record of an object, and returns it. v stands for the record if the object has none yet.
func (t *table[T]) update(c *call, v T, f func(*T) error) (T, error) {
	return t.change(c, v, func(next *T, stored bool) error {
		if !stored && v.key().Revision > 0 {
			return missing(t.kind, v.key().ID)
		}
		return f(next)
	})
}

// change repeats f until no other host has written the record meanwhile.
func (t *table[T]) change(c *call, v T, f func(v *T, stored bool) error) (T, error) {
	first, _ := json.Marshal(v) // records are plain values
	for {
		var next T
		e := t.entry(v.key().ID)
		if err := json.Unmarshal([]byte(cmp.Or(e.Value, string(first))), &next); err != nil {
			return next, fmt.Errorf("read %s: %w", e.Key, err)
		}
		h := headIn(&next)
		project := h.Project
		err := f(&next, e.Version != 0)
		if err == nil {
			err = h.check()
		}
		if err != nil {
			return next, err
		}
		if h.Owner == "" || h.Project != project {
			h.Owner = c.projectID(h.Project)
		}
		h.Revision, h.Updated = h.Revision+1, now()
		text, _ := json.Marshal(next)
		e.Value = string(text)
		if r, err := t.put(c.ctx, e); r.Code != meta.CodeStale {
			t.tell(c, *h, map[bool]string{true: "created", false: "changed"}[e.Version == 0 && !h.Created.Equal(epoch)], err)
			return next, err
		}
	}
}

// remove removes a record, if there is one.
func (t *table[T]) remove(c *call, id string) error {
	for {
		var v T
		e := t.entry(id)
		if e.Version == 0 {
			return nil
		}
		_ = t.decode(e, &v) // only for the event
		e.Value = ""
		if r, err := t.put(c.ctx, e); r.Code != meta.CodeStale {
			t.tell(c, v.key(), "removed", err)
			return err
		}
	}
}

// tell reports a change by a request as an event. Jobs report their own.
func (t *table[T]) tell(c *call, h head, what string, err error) {
	if c.w == nil || c.Tell == nil || err != nil {
		return
	}
	kind, subject := strings.ToLower(t.kind), strings.TrimPrefix(h.Project+"/"+slug(h.Name, h.ID), "/")
	c.Tell(c.ctx, api.Event{
		Kind: api.EventCloud, Subject: subject, Text: fmt.Sprintf("%s %s was %s", kind, subject, what),
		Fields: map[string]string{"type": kind, "id": h.ID, "method": c.r.Method, "request": c.w.Header().Get("X-Openstack-Request-Id")},
	})
}

// records are all tables.
type records struct {
	servers     *table[server]
	userData    *table[userData]
	flavors     *table[flavor]
	keypairs    *table[keypair]
	families    *table[family]
	images      *table[image]
	volumes     *table[volume]
	snapshots   *table[snapshot]
	volumeTypes *table[volumeType]
	networks    *table[network]
	pools       *table[pool]
	ports       *table[port]
	groups      *table[group]
	routers     *table[gateway]
	floating    *table[floating]
	notes       *table[head] // descriptions of users and projects
	credentials *table[credential]
}

func newTable[T record](log Log, kind string) *table[T] { return &table[T]{log: log, kind: kind} }

func newRecords(log Log) records {
	return records{
		newTable[server](log, "Instance"), newTable[userData](log, "User data"), newTable[flavor](log, "Flavor"), newTable[keypair](log, "Keypair"),
		newTable[family](log, "Instance group"), newTable[image](log, "Image"), newTable[volume](log, "Volume"), newTable[snapshot](log, "Snapshot"),
		newTable[volumeType](log, "Volume type"), newTable[network](log, "Network"), newTable[pool](log, "Subnet Pool"), newTable[port](log, "Port"),
		newTable[group](log, "Security Group"), newTable[gateway](log, "Router"), newTable[floating](log, "Floating IP"), newTable[head](log, "Note"),
		newTable[credential](log, "Application credential"),
	}
}

// editor reads the head of the object in a request's path. With a function, it changes that first.
type editor func(c *call, change func(*head) error) (head, error)

// editorOf returns the editor for the objects that get finds.
func editorOf[T record](pick func(*call) *table[T], get func(*call, string) (T, error)) editor {
	return func(c *call, change func(*head) error) (head, error) {
		v, err := get(c, c.id())
		if err == nil && change != nil {
			if err = c.changes(v.key().Project); err == nil {
				v, err = pick(c).update(c, v, func(v *T) error { return change(headIn(v)) })
			}
		}
		return v.key(), err
	}
}
