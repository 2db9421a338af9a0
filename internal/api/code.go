package api

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"scstore"
)

// Error is the JSON form of an error.
type Error struct {
	Code    string `json:"code"`           // from the table below, or CodeInternal or CodeCancelled
	Message string `json:"message"`        // one line
	Hint    string `json:"hint,omitempty"` // what the user can do, one sentence
}

// The codes of errors without a sentinel.
const (
	CodeInternal  = "internal"
	CodeCancelled = "cancelled"
)

// statusClientClosed is nginx's status for a client that closed the connection.
const statusClientClosed = 499

// spaceHint is the hint for a host without free space.
const spaceHint = "scstore status shows the space of the host; remove images, snapshots or volumes that nobody needs, " +
	"or give its data directory more space"

// majorityHint is the hint for every command that needs a majority.
const majorityHint = "scstore host ls shows the hosts that do not respond: start them"

// codes maps sentinels to codes and HTTP statuses. hint is for errors without a hint of
// their own.
var codes = []struct {
	err    error
	code   string
	status int
	hint   string
}{
	{scstore.ErrNotFound, "not_found", http.StatusNotFound, ""},
	{scstore.ErrExists, "exists", http.StatusConflict, ""},
	{scstore.ErrInvalid, "invalid", http.StatusBadRequest, ""},
	{scstore.ErrReadOnly, "read_only", http.StatusForbidden, ""},
	{scstore.ErrFenced, "fenced", http.StatusConflict, ""},
	{scstore.ErrBusy, "busy", http.StatusConflict, ""},
	{scstore.ErrIndeterminate, "indeterminate", http.StatusGatewayTimeout, ""},
	{scstore.ErrUnreachable, "unreachable", http.StatusBadGateway, ""},
	{scstore.ErrAbsent, "absent", http.StatusBadGateway, ""},
	{scstore.ErrCorrupt, "corrupt", http.StatusInternalServerError, ""},
	{scstore.ErrNoSpace, "no_space", http.StatusInsufficientStorage, spaceHint},
	{scstore.ErrClosed, "closed", http.StatusServiceUnavailable, ""},
	{scstore.ErrPoisoned, "poisoned", http.StatusInternalServerError, ""},
	{scstore.ErrVersion, "version", http.StatusNotImplemented, ""},
	{scstore.ErrNoMajority, "no_majority", http.StatusServiceUnavailable, majorityHint},
	{scstore.ErrRemoved, "removed", http.StatusGone, ""},
	{scstore.ErrDenied, "denied", http.StatusForbidden, ""},
}

// NewError returns err in its JSON form, and its HTTP status. The code is that of the
// table's first sentinel that err wraps.
func NewError(err error) (Error, int) {
	e := Error{Code: CodeInternal, Message: withoutEcho(err.Error())}
	status := http.StatusInternalServerError
	if hint, ok := errors.AsType[*scstore.HintError](err); ok {
		e.Hint = hint.Hint
	}
	if errors.Is(err, context.Canceled) {
		e.Code, status = CodeCancelled, statusClientClosed
	}
	for _, c := range codes {
		if errors.Is(err, c.err) {
			e.Code, status = c.code, c.status
			if e.Hint == "" {
				e.Hint = c.hint
			}
			break
		}
	}
	return e, status
}

// withoutEcho removes the repetitions of a message's first clause. Each host that forwards a command names it in its error.
func withoutEcho(message string) string {
	command, rest, found := strings.Cut(message, `": `)
	if !found {
		return message
	}
	command += `": `
	return command + strings.TrimPrefix(strings.ReplaceAll(rest, ": "+command, ": "), command)
}

// Err converts e back to an error: its text is the message, it wraps the code's sentinel,
// and it has the hint.
func (e Error) Err() error {
	var err error = &remoteError{message: e.Message}
	switch e.Code {
	case CodeInternal:
	case CodeCancelled:
		err = &remoteError{message: e.Message, cause: context.Canceled}
	default:
		for _, c := range codes {
			if c.code == e.Code {
				err = &remoteError{message: e.Message, cause: c.err}
			}
		}
	}
	if e.Hint != "" {
		err = &scstore.HintError{Err: err, Hint: e.Hint}
	}
	return err
}

// remoteError is an error of the peer.
type remoteError struct {
	message string
	cause   error // the sentinel, or nil
}

// Error returns the peer's message unchanged.
func (e *remoteError) Error() string { return e.message }

// Unwrap returns the sentinel.
func (e *remoteError) Unwrap() error { return e.cause }
