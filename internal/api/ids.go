package api

import (
	"context"
	"net/http"
	"path"
	"reflect"
	"strings"
)

// Record is a kind of record that has an id beside its name.
type Record string

// The kinds. A field of a request that names a record has the tag `names:"KIND"`.
const (
	RecordVolume  Record = "volume" // also an image, and a snapshot as ID@SNAPSHOT
	RecordVM      Record = "vm"
	RecordNetwork Record = "network"
	RecordHost    Record = "host"
	RecordUser    Record = "user"
	RecordProject Record = "project"
	RecordPlace   Record = "place" // a host as SITE/HOST
)

// recordsByPath are the kinds of the names that follow these path segments.
var recordsByPath = map[string]Record{
	"volumes": RecordVolume, "images": RecordVolume, "vms": RecordVM, "networks": RecordNetwork, "hosts": RecordHost,
	"users": RecordUser, "projects": RecordProject,
}

// Names finds records by their ids.
type Names interface {
	// NameOf returns the name of the record with an id. It returns the text itself if a record
	// has it as its name, or if there is no such id. If ctx has ended, it asks no other host.
	NameOf(ctx context.Context, kind Record, id string) string
}

// byName replaces the id in a request's path with the name, so that nothing behind it knows
// of ids. Names in the body follow when it is decoded.
func (s *Server) byName(r *http.Request) *http.Request {
	r = r.WithContext(context.WithValue(r.Context(), namesKey{}, s.service))
	before, _, named := strings.Cut(r.Pattern, "/{name}")
	kind, hasIDs := recordsByPath[path.Base(before)]
	if !named || !hasIDs {
		return r
	}
	r.SetPathValue("name", s.service.NameOf(r.Context(), kind, r.PathValue("name")))
	if q := r.URL.Query(); kind == RecordVolume && q.Has("since") { // another snapshot of the volume
		q.Set("since", s.service.NameOf(r.Context(), kind, q.Get("since")))
		r.URL.RawQuery = q.Encode()
	}
	return r
}

// namesKey marks the Names in the context of a request.
type namesKey struct{}

// replaceIDs replaces ids with names in the fields of a request that have a tag for it.
func replaceIDs(ctx context.Context, req any) {
	names, ok := ctx.Value(namesKey{}).(Names)
	v := reflect.Indirect(reflect.ValueOf(req))
	if !ok || v.Kind() != reflect.Struct {
		return
	}
	for field, value := range v.Fields() {
		kind := Record(field.Tag.Get("names"))
		switch value = reflect.Indirect(value); {
		case field.Anonymous && field.IsExported():
			replaceIDs(ctx, value.Addr().Interface())
		case kind == "", !value.IsValid():
		case value.Kind() == reflect.Slice:
			for i := range value.Len() {
				value.Index(i).SetString(names.NameOf(ctx, kind, value.Index(i).String()))
			}
		default:
			value.SetString(names.NameOf(ctx, kind, value.String()))
		}
	}
}
