package cloud

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// ReadAction returns the only member of a body.
func (c *Call) ReadAction() (name string, arguments json.RawMessage, err error) {
	body, err := c.Body()
	if names := slices.Collect(maps.Keys(body)); len(names) == 1 {
		return names[0], body[names[0]], nil
	}
	return "", nil, cmp.Or(err, Bad("The body must name one action."))
}

// Body returns the members of the request's JSON object.
func (c *Call) Body() (members map[string]json.RawMessage, err error) {
	err = c.ReadInto(&members)
	return members, err
}

// ReadInto reads the body as it is, and refuses no member.
func (c *Call) ReadInto(v any) error {
	_ = http.NewResponseController(c.Writer).SetReadDeadline(time.Now().Add(IdleTimeout)) // only tests have no connection
	text, err := io.ReadAll(http.MaxBytesReader(c.Writer, c.Request.Body, MaxBodyBytes))
	_ = http.NewResponseController(c.Writer).SetReadDeadline(time.Time{})
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return Fail(http.StatusRequestEntityTooLarge, "A request has at most %d bytes.", MaxBodyBytes)
	}
	if err != nil || !utf8.Valid(text) || json.Unmarshal(text, v) != nil {
		return Bad("The body is not the JSON that this request takes, in UTF-8.")
	}
	return nil
}

// Read reads a body of the form {key: value}.
func (c *Call) Read(key string, into any) error {
	members, err := c.Body()
	if err != nil {
		return err
	}
	if members[key] == nil {
		return Bad("The body lacks %q.", key)
	}
	return Decode(members[key], into)
}

// Decode decodes a value. Of a struct, it refuses unknown members unless they are empty (I2).
func Decode(text json.RawMessage, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return Bad("Invalid input for field %q: it cannot be a %s.", wrong.Field, wrong.Value)
		}
		return Bad("Invalid input: %v.", err)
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
			return Bad("scstore does not support %.60q, and will not ignore it.", name)
		}
	}
	return nil
}

// Number is a whole number, which some clients send as a text.
type Number int64

// UnmarshalJSON takes both.
func (n *Number) UnmarshalJSON(b []byte) error {
	text := strings.Trim(string(b), `"`)
	if text == "null" || text == "" {
		return nil
	}
	v, err := strconv.ParseInt(text, 10, 32)
	if *n = Number(v); err != nil {
		return errors.New(string(b[:min(len(b), 20)]) + " is not a whole number")
	}
	return nil
}

// Flag is true or false, which some clients send as a text.
type Flag bool

// UnmarshalJSON takes both. null leaves the value as it is.
func (f *Flag) UnmarshalJSON(b []byte) error {
	switch text := strings.Trim(string(b), `"`); {
	case IsTrue(text), IsFalse(text):
		*f = Flag(IsTrue(text))
	case string(b) != "null":
		return errors.New(string(b[:min(len(b), 20)]) + " is neither true nor false")
	}
	return nil
}

// Nullable is a member that can be missing, null or a value.
type Nullable[T any] struct {
	Given bool
	Value T
}

// UnmarshalJSON notes that the member was there.
func (n *Nullable[T]) UnmarshalJSON(b []byte) error {
	n.Given = true
	return json.Unmarshal(b, &n.Value)
}

// Set copies a member that was given.
func Set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// OrNull returns nil for the zero value.
func OrNull[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}

// Common is what all requests of Neutron may have. Glance has its project too.
type Common struct {
	Name        *string `json:"name"`
	Description *string `json:"description"`
	TenantID    string  `json:"tenant_id"`
	ProjectID   string  `json:"project_id"`
}

// Apply changes a head. An admin may make objects for other projects.
func (req Common) Apply(c *Call, h *Head) error {
	Set(&h.Name, req.Name)
	Set(&h.Description, req.Description)
	id := cmp.Or(req.ProjectID, req.TenantID)
	if id == "" || id == c.OwnerID(h.Project) {
		return nil
	}
	if name := c.ProjectName(id); name != "" && c.IsAdmin() && h.Revision == 0 {
		h.Project = name
		return nil
	}
	return Fail(http.StatusForbidden, "The object cannot belong to that project.")
}
