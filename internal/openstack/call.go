package openstack

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"scstore"
	"scstore/internal/asker"
)

// call is one request, or the task that it has begun.
type call struct {
	*cloud
	ctx    context.Context // has the rights
	w      http.ResponseWriter
	r      *http.Request
	query  url.Values
	status int // of the answer; 0: the handler has written it
	minor  int // the microversion
	token
	known map[string]group // security groups by id, once a server was described
}

// object is the outer shell of a body, as in {"server": ...}.
type object = map[string]any

func (c *call) id() string { return c.r.PathValue("id") }

// url returns an address at this door, as the client has named it.
func (c *call) url(path string) string { return "https://" + c.r.Host + path }

// detailed reports whether a list with details is asked for.
func (c *call) detailed() bool { return strings.HasSuffix(c.r.URL.Path, "/detail") }

// escaped escapes a part of a path.
func escaped(text string) string { return url.PathEscape(text) }

func (c *call) isAdmin() bool { return c.rights.Cluster >= scstore.RoleAdmin }

// sees reports whether the request may know of an object of a project (I1). Objects outside of all projects have
// the project "".
func (c *call) sees(project string) bool { return project == c.project || c.rights.SeesAll() }

// lists reports whether a list has an object. Lists are of the token's project, and of what no project has.
func (c *call) lists(project string) bool {
	if !c.sees(project) {
		return false
	}
	for _, name := range []string{"project_id", "tenant_id"} {
		if id := c.query.Get(name); id != "" {
			return slices.Contains(c.query[name], c.ownerID(project))
		}
	}
	all := c.query.Has("all_tenants") && (c.query.Get("all_tenants") == "" || isTrue(c.query.Get("all_tenants")))
	return project == c.project || project == "" || all
}

// ownerID returns the id of an object's project. What no project has is shown in that of the token.
func (c *call) ownerID(project string) string {
	if id := c.projectID(project); id != "" {
		return id
	}
	return c.scope
}

// changes returns an error unless the request may change an object of a project, which it sees.
func (c *call) changes(project string) error {
	if c.rights.In(project) < scstore.RoleOperator {
		return fail(http.StatusForbidden, "Your role does not allow this.")
	}
	return nil
}

// elevated returns a context with a role in the whole cluster, under the asker's name (I1).
func (c *call) elevated(role scstore.Role) context.Context {
	return asker.As(c.ctx, c.user, asker.Rights{Cluster: role, Lent: true})
}

// reading returns a context that may also read a name: that of a public image, or of the anchor.
func (c *call) reading(name string) context.Context {
	r, folder := c.rights, asker.ProjectOf(name)
	r.Projects = maps.Clone(r.Projects)
	r.Projects[folder] = max(r.Projects[folder], scstore.RoleReader)
	return asker.As(c.ctx, c.user, r)
}

func isTrue(text string) bool {
	return slices.Contains([]string{"1", "true", "yes", "on", "t", "y"}, strings.ToLower(text))
}

func isFalse(text string) bool {
	return slices.Contains([]string{"0", "false", "no", "off", "f", "n"}, strings.ToLower(text))
}

// body returns the members of the request's JSON object.
func (c *call) body() (members map[string]json.RawMessage, err error) {
	err = c.readInto(&members)
	return members, err
}

func (c *call) readInto(v any) error {
	_ = http.NewResponseController(c.w).SetReadDeadline(time.Now().Add(idleTimeout)) // only tests have no connection
	text, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, MaxBodyBytes))
	_ = http.NewResponseController(c.w).SetReadDeadline(time.Time{})
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return fail(http.StatusRequestEntityTooLarge, "A request has at most %d bytes.", MaxBodyBytes)
	}
	if err != nil || !utf8.Valid(text) || json.Unmarshal(text, v) != nil {
		return bad("The body is not the JSON that this request takes, in UTF-8.")
	}
	return nil
}

// read reads a body of the form {key: value}.
func (c *call) read(key string, into any) error {
	members, err := c.body()
	if err != nil {
		return err
	}
	if members[key] == nil {
		return bad("The body lacks %q.", key)
	}
	return decode(members[key], into)
}

// decode decodes a value. Of a struct, it refuses unknown members unless they are empty (I2).
func decode(text json.RawMessage, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return bad("Invalid input for field %q: it cannot be a %s.", wrong.Field, wrong.Value)
		}
		return bad("Invalid input: %v.", err)
	}
	var members map[string]json.RawMessage
	t := reflect.TypeOf(into).Elem()
	if t.Kind() != reflect.Struct || json.Unmarshal(text, &members) != nil {
		return nil
	}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		delete(members, name)
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !slices.Contains([]string{"null", `""`, "[]", "{}", "false", "0"}, string(members[name])) {
			return bad("scstore does not support %.60q, and will not ignore it.", name)
		}
	}
	return nil
}

// number is a whole number, which some clients send as a text.
type number int64

// UnmarshalJSON takes both.
func (n *number) UnmarshalJSON(b []byte) error {
	text := strings.Trim(string(b), `"`)
	if text == "null" || text == "" {
		return nil
	}
	v, err := strconv.ParseInt(text, 10, 32)
	if *n = number(v); err != nil {
		return errors.New(string(b[:min(len(b), 20)]) + " is not a whole number")
	}
	return nil
}

// flag is true or false, which some clients send as a text.
type flag bool

// UnmarshalJSON takes both. null leaves the value as it is.
func (f *flag) UnmarshalJSON(b []byte) error {
	switch text := strings.Trim(string(b), `"`); {
	case isTrue(text), isFalse(text):
		*f = flag(isTrue(text))
	case string(b) != "null":
		return errors.New(string(b[:min(len(b), 20)]) + " is neither true nor false")
	}
	return nil
}

// nullable is a member that can be missing, null or a value.
type nullable[T any] struct {
	given bool
	value T
}

// UnmarshalJSON notes that the member was there.
func (n *nullable[T]) UnmarshalJSON(b []byte) error {
	n.given = true
	return json.Unmarshal(b, &n.value)
}

// set copies a member that was given.
func set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// orNull returns nil for the zero value.
func orNull[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}

// orEmpty returns a list that is [] and not null in JSON.
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	if body != nil {
		w.Header().Set("Content-Type", "application/json")
	}
	if w.WriteHeader(status); body != nil {
		_ = json.NewEncoder(w).Encode(body) // the client may be gone
	}
}

// asID writes 16 bytes as a UUID.
func asID(b []byte) string {
	h := hex.EncodeToString(b[:16])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

func newID() string { return derivedID(rand.Text()) }

// derivedID returns the UUID that follows from some texts.
func derivedID(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80
	return asID(sum[:])
}

// slug returns a label of the DNS that resembles a shown name.
func slug(name, otherwise string) string {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
	label := strings.Join(words, "-")
	if label = strings.Trim(label[:min(len(label), maxSlug)], "-"); label == "" {
		return otherwise
	}
	return label
}

// maxText is the longest name, description, key or value, in characters.
const maxText = 255

// checkText checks a name or a description.
func checkText(what, text string, required bool) error {
	switch {
	case utf8.RuneCountInString(text) > maxText:
		return bad("The %s has more than %d characters.", what, maxText)
	case required && strings.TrimSpace(text) == "":
		return bad("The %s is empty.", what)
	case what == "name" && strings.ContainsFunc(text, unicode.IsControl):
		return bad("The name has a control character.")
	}
	return nil
}

// Times have two forms: clients refuse the other one.

func zulu(t time.Time) string  { return t.UTC().Format("2006-01-02T15:04:05Z") }
func micro(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000") }

// parseTime reads a time in a query.
func parseTime(text string) (t time.Time, err error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateTime, time.DateOnly} {
		if t, err = time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return t, bad("%.40q is not a time of ISO 8601.", text)
}

// link is an address in an answer.
type link struct {
	Href string `json:"href"`
	Rel  string `json:"rel"`
}

func (c *call) links(path string) []link {
	return []link{{c.url(path), "self"}, {c.url(path), "bookmark"}}
}
