package qemu

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"unicode"
)

// maxSessionBytes limits all that the monitor or an agent sends on one connection.
const maxSessionBytes = 1 << 20

// session is a connection to the monitor or to a guest's agent. Both speak QMP: one JSON value in each line.
//
// Source: https://www.qemu.org/docs/master/interop/qmp-spec.html
type session struct {
	out io.Writer
	in  *bufio.Reader
}

func newSession(conn io.ReadWriter) session {
	return session{conn, bufio.NewReader(io.LimitReader(conn, maxSessionBytes))}
}

// send sends a command; args may be nil.
func (s session) send(name string, args any) error {
	return json.NewEncoder(s.out).Encode(struct {
		Execute   string `json:"execute"`
		Arguments any    `json:"arguments,omitempty"`
	}{name, args})
}

// receive decodes the next result, unless result is nil. It skips the greeting and events.
func (s session) receive(result any) error {
	for {
		line, err := s.in.ReadBytes('\n')
		if err != nil {
			return err
		}
		var reply struct {
			Return json.RawMessage
			Error  *struct{ Desc string }
		}
		switch err := json.Unmarshal(line, &reply); {
		case err != nil:
			return err
		case reply.Error != nil:
			return errors.New(printable(reply.Error.Desc))
		case reply.Return == nil:
		case result == nil:
			return nil
		default:
			return json.Unmarshal(reply.Return, result)
		}
	}
}

func (s session) call(name string, args, result any) error {
	if err := s.send(name, args); err != nil {
		return err
	}
	return s.receive(result)
}

// maxTextBytes limits a text of a guest.
const maxTextBytes = 512

// printable makes a guest's text fit for a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) && r != unicode.ReplacementChar {
			return r
		}
		return -1
	}, text[:min(len(text), maxTextBytes)])
}
