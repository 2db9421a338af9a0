package cloud

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// Fault is an error with the status that clients know for it.
type Fault struct {
	Status  int
	Kind    string // for Neutron; empty: by the status
	Message string
}

func (f *Fault) Error() string { return f.Message }

// Fail returns a Fault with a sentence.
func Fail(status int, format string, args ...any) error {
	return &Fault{Status: status, Message: fmt.Sprintf(format, args...)}
}

// Bad is Fail with the status 400.
func Bad(format string, args ...any) error { return Fail(http.StatusBadRequest, format, args...) }

// Conflict is Fail with the status 409.
func Conflict(format string, args ...any) error { return Fail(http.StatusConflict, format, args...) }

// Missing is the answer for an object that does not exist, and for one that the request may not see.
func Missing(kind, id string) error {
	return &Fault{http.StatusNotFound, strings.ReplaceAll(kind, " ", "") + "NotFound", fmt.Sprintf("%s %.80s could not be found.", kind, id)}
}

// InBody makes the lack of an object that a body names a fault of the request.
func InBody(err error) error {
	if f := FaultOf(err); err != nil && f.Status == http.StatusNotFound {
		return Bad("%s", f.Message)
	}
	return err
}

// FaultOf translates an error of the service. Its hint becomes a part of the message.
func FaultOf(err error) *Fault {
	if f, ok := errors.AsType[*Fault](err); ok || err == nil {
		return f
	}
	e, _ := api.NewError(err)
	f := &Fault{Status: http.StatusInternalServerError, Message: strings.TrimSuffix(e.Message+"; "+e.Hint, "; ")}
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
				f.Status = row.status
			}
		}
	}
	return f
}

// Gone returns nil for the error that something to be removed does not exist.
func Gone(err error) error {
	if err != nil && FaultOf(err).Status == http.StatusNotFound {
		return nil
	}
	return err
}

// service is one of the five.
type service uint8

// The APIs.
const (
	Keystone service = iota
	Nova
	Glance
	Cinder
	Neutron
)

// ServiceOf returns the API that a request is for.
func ServiceOf(r *http.Request) service {
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return map[string]service{"compute": Nova, "image": Glance, "volume": Cinder, "network": Neutron}[first]
}

// Write writes an error in the service's form.
func (s service) Write(w http.ResponseWriter, err error) {
	f := FaultOf(err)
	title := http.StatusText(f.Status)
	var body Object
	switch {
	case s == Keystone || f.Status == http.StatusUnauthorized:
		body = Object{"error": Object{"code": f.Status, "title": title, "message": f.Message}}
	case s == Neutron:
		body = Object{"NeutronError": Object{"type": cmp.Or(f.Kind, "HTTP"+strings.ReplaceAll(title, " ", "")), "message": f.Message, "detail": ""}}
	case s == Glance:
		body = Object{"code": fmt.Sprint(f.Status, " ", title), "title": title, "message": f.Message}
	default:
		kind := map[int]string{400: "badRequest", 403: "forbidden", 404: "itemNotFound", 409: "conflictingRequest", 413: "overLimit", 501: "notImplemented", 503: "serviceUnavailable"}[f.Status]
		body = Object{cmp.Or(kind, "computeFault"): Object{"code": f.Status, "message": f.Message}}
	}
	writeJSON(w, f.Status, body)
}
