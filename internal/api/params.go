package api

import (
	"cmp"
	"encoding"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"scstore"
	"scstore/internal/api/caller"
)

// The inputs that many endpoints have.
type (
	none = struct{}

	named struct {
		Name string `path:"name"`
	}
	byID struct {
		ID string `path:"id"`
	}
	with[B any] struct {
		Body B
	}
	namedWith[B any] struct {
		Name string `path:"name"`
		Body B
	}
	removal struct {
		Name string `path:"name"`
		RemoveOptions
	}
)

// The places of an input's fields. But for inBody, they are the keys of the fields' tags.
const (
	inPath   = "path"
	inQuery  = "query"
	inServer = "server" // the server knows it: "kind" of the route, or "address" of the client
	inBody   = "body"
)

// Param is a parameter of an endpoint.
type Param struct {
	Name  string
	In    string // "path" or "query"
	Type  reflect.Type
	About string // from the tag doc
}

// param is a field of an input.
type param struct {
	Param
	index []int
	yes   string // how the client writes true: earlier releases take only "1", or what the tag true says
}

func paramsOf(input reflect.Type) (list []param) {
	for _, f := range reflect.VisibleFields(input) {
		if f.Name == "Body" {
			list = append(list, param{In: inBody, Type: f.Type, index: f.Index})
		}
		for _, place := range []string{inPath, inQuery, inServer} {
			if name, ok := f.Tag.Lookup(place); ok {
				list = append(list, param{Param{name, place, f.Type, f.Tag.Get("doc")}, f.Index, cmp.Or(f.Tag.Get("true"), "1")})
			}
		}
	}
	return list
}

// bind reads a request for one of the op's routes. Errors: ErrInvalid.
func (o *op[In, Out]) bind(s *Server, w http.ResponseWriter, r *http.Request, kind Kind) (in In, err error) {
	query, err := o.query(r)
	if err != nil {
		return in, err
	}
	fields := reflect.ValueOf(&in).Elem()
	for _, p := range o.params {
		switch field := fields.FieldByIndex(p.index); {
		case p.In == inBody:
			err = s.readBody(w, r, field.Addr().Interface(), o.maxBody)
		case p.In == inPath:
			err = parseParam(field, p.Name, r.PathValue(p.Name))
		case p.In == inQuery && query.Get(p.Name) != "":
			err = parseParam(field, p.Name, query.Get(p.Name))
		case p.In == inServer && p.Name == "kind":
			field.SetString(string(kind))
		case p.In == inServer:
			field.SetString(r.RemoteAddr)
		}
		if err != nil {
			return in, err
		}
	}
	replaceIDs(r.Context(), &in)
	return in, nil
}

// streamParam chooses between lines and the result alone.
const streamParam = "stream"

// harmless reports whether a request loses nothing if a parameter is ignored. Some programs send these with every request.
func harmless(r *http.Request, name string) bool {
	return name == streamParam || name == "follow" || name == "force" || name == "dry_run" && r.Method == http.MethodGet
}

// query returns the parameters of a request. It refuses those that would have no effect: a filter that is ignored lists
// too much, and a misspelt dry_run removes a volume. Browsers may add anything to a public address, and hosts of later
// releases count on being ignored. Errors: ErrInvalid.
func (o *op[In, Out]) query(r *http.Request) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if _, host := caller.Host(r.Context()); host || o.rule.In == InPublic {
		return query, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the query: %v: %w", err, scstore.ErrInvalid)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		known := harmless(r, name) || slices.ContainsFunc(o.params, func(p param) bool { return p.In == inQuery && p.Name == name })
		switch values := slices.Compact(query[name]); {
		case !known && strings.Join(values, "") != "":
			return nil, scstore.Hint(fmt.Errorf("%s has no parameter %.40q: %w", o.route, name, scstore.ErrInvalid), "the host's /v1/openapi.json lists its parameters")
		case len(values) > 1:
			return nil, fmt.Errorf("the parameter %s has several values: %w", name, scstore.ErrInvalid)
		}
	}
	return query, nil
}

// oneOf returns an error unless a filter is empty or has one of its values. Errors: ErrInvalid.
func oneOf[T ~string](name string, value T, values []T) error {
	if value == "" || slices.Contains(values, value) {
		return nil
	}
	return scstore.Hint(fmt.Errorf("%s %.40q: %w", name, value, scstore.ErrInvalid), "the valid values are %q", values)
}

// parseParam sets a field. Errors: ErrInvalid.
func parseParam(field reflect.Value, name, text string) (err error) {
	switch v := field.Addr().Interface().(type) {
	case *bool:
		*v, err = strconv.ParseBool(text)
	case *int64:
		*v, err = strconv.ParseInt(text, 10, 64)
	case *uint16:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 16)
		*v = uint16(n)
	case *time.Duration:
		*v, err = time.ParseDuration(text)
	case encoding.TextUnmarshaler:
		err = v.UnmarshalText([]byte(text))
	default: // a text, or one of several words
		field.SetString(text)
	}
	if err != nil {
		return fmt.Errorf("%s %.40q: %w", name, text, scstore.ErrInvalid)
	}
	return nil
}

// target is a request as the client sends it.
type target struct {
	method, path string
	body         any // nil: none
}

// target returns the request for an input. Errors: ErrInvalid for a name that no path can hold.
func (o *op[In, Out]) target(in In) (t target, err error) {
	t.method, t.path, _ = strings.Cut(o.route, " ")
	fields, query := reflect.ValueOf(in), url.Values{}
	for _, p := range o.params {
		switch field := fields.FieldByIndex(p.index); {
		case p.In == inBody:
			t.body = field.Interface()
		case p.In == inPath:
			text := p.format(field)
			if text == "" {
				return t, fmt.Errorf("the %s is empty: %w", p.Name, scstore.ErrInvalid)
			}
			if p.Name == "name" && !utf8.ValidString(text) {
				return t, notText()
			}
			t.path = strings.Replace(t.path, "{"+p.Name+"}", pathSegment(text), 1)
		case p.In == inQuery && !field.IsZero():
			query.Set(p.Name, p.format(field))
		case p.In == inServer && p.Name == "kind":
			t.path = strings.Replace(t.path, "{kind}", Kind(field.String()).plural(), 1)
		}
	}
	if len(query) > 0 {
		t.path += "?" + query.Encode()
	}
	return t, nil
}

func (p param) format(field reflect.Value) string {
	if field.Kind() == reflect.Bool {
		return p.yes
	}
	return fmt.Sprint(field.Interface())
}

// name returns the parameter of an input to which the op's rule applies.
func (o *op[In, Out]) name(in In) string {
	for _, p := range o.params {
		if p.In == inPath && p.Name == "name" {
			return reflect.ValueOf(in).FieldByIndex(p.index).String()
		}
	}
	return ""
}

// pathSegment escapes a name. It also escapes names of dots only, which would be resolved
// as relative paths.
func pathSegment(name string) string {
	segment := url.PathEscape(name)
	if strings.Trim(segment, ".") == "" {
		segment = strings.ReplaceAll(segment, ".", "%2E")
	}
	return segment
}
