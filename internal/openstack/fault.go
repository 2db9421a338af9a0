package openstack

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// fault is an error with the status that clients know for it.
type fault struct {
	status  int
	kind    string // for Neutron; empty: by the status
	message string
}

func (f *fault) Error() string { return f.message }

func fail(status int, format string, args ...any) error {
	return &fault{status: status, message: fmt.Sprintf(format, args...)}
}

func bad(format string, args ...any) error      { return fail(http.StatusBadRequest, format, args...) }
func conflict(format string, args ...any) error { return fail(http.StatusConflict, format, args...) }

// missing is the answer for an object that does not exist, and for one that the request may not see.
func missing(kind, id string) error {
	return &fault{http.StatusNotFound, strings.ReplaceAll(kind, " ", "") + "NotFound", fmt.Sprintf("%s %.80s could not be found.", kind, id)}
}

// inBody makes the lack of an object that a body names a fault of the request.
func inBody(err error) error {
	if f := faultOf(err); err != nil && f.status == http.StatusNotFound {
		return bad("%s", f.message)
	}
	return err
}

// faultOf translates an error of the service. Its hint becomes a part of the message.
func faultOf(err error) *fault {
	if f, ok := errors.AsType[*fault](err); ok || err == nil {
		return f
	}
	e, _ := api.NewError(err)
	f := &fault{status: http.StatusInternalServerError, message: strings.TrimSuffix(e.Message+"; "+e.Hint, "; ")}
	for _, row := range []struct {
		status int
		kinds  []error
	}{
		{http.StatusNotFound, []error{scstore.ErrNotFound}},
		{http.StatusBadRequest, []error{scstore.ErrInvalid, scstore.ErrVersion}},
		{http.StatusForbidden, []error{scstore.ErrDenied, scstore.ErrReadOnly, scstore.ErrNoSpace}},
		{http.StatusConflict, []error{scstore.ErrExists, scstore.ErrBusy, scstore.ErrFenced, scstore.ErrAbsent}},
		{http.StatusServiceUnavailable, []error{scstore.ErrNoMajority, scstore.ErrUnreachable, scstore.ErrIndeterminate, scstore.ErrClosed, scstore.ErrRemoved}},
	} {
		for _, kind := range row.kinds {
			if errors.Is(err, kind) {
				f.status = row.status
			}
		}
	}
	return f
}

// gone returns nil for the error that something to be removed does not exist.
func gone(err error) error {
	if err != nil && faultOf(err).status == http.StatusNotFound {
		return nil
	}
	return err
}

// service is one of the five.
type service uint8

const (
	keystone service = iota
	nova
	glance
	cinder
	neutron
)

func serviceOf(r *http.Request) service {
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return map[string]service{"compute": nova, "image": glance, "volume": cinder, "network": neutron}[first]
}

// write writes an error in the service's form.
func (s service) write(w http.ResponseWriter, err error) {
	f := faultOf(err)
	title := http.StatusText(f.status)
	var body object
	switch {
	case s == keystone || f.status == http.StatusUnauthorized:
		body = object{"error": object{"code": f.status, "title": title, "message": f.message}}
	case s == neutron:
		body = object{"NeutronError": object{"type": cmp.Or(f.kind, "HTTP"+strings.ReplaceAll(title, " ", "")), "message": f.message, "detail": ""}}
	case s == glance:
		body = object{"code": fmt.Sprint(f.status, " ", title), "title": title, "message": f.message}
	default:
		kind := map[int]string{400: "badRequest", 403: "forbidden", 404: "itemNotFound", 409: "conflictingRequest", 413: "overLimit", 501: "notImplemented", 503: "serviceUnavailable"}[f.status]
		body = object{cmp.Or(kind, "computeFault"): object{"code": f.status, "message": f.message}}
	}
	writeJSON(w, f.status, body)
}
