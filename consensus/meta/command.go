package meta

import (
	"encoding/hex"
	"fmt"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// ClientID identifies a proposer's session. It is never used again.
type ClientID [16]byte

// String returns the id as 32 hexadecimal digits.
func (c ClientID) String() string { return hex.EncodeToString(c[:]) }

// CommandID makes a command safe to retry: in its session it is applied once, and a retry
// gets the first result. The zero id has no such protection. It is for proposers that
// always learn the outcome, and for repeatable operations.
type CommandID struct {
	Client ClientID
	Seq    uint64 // from 1, ascending; a few may be in flight at the same time
}

// IsZero reports whether the command is not protected against retries.
func (c CommandID) IsZero() bool { return c == CommandID{} }

// Command is one entry in the log.
type Command struct {
	ID CommandID
	Op Op
}

// Validate checks a command as far as that is possible without a state. Apply returns
// CodeInvalid for the same errors; Validate gives a person the reason. Errors: ErrInvalid.
func (c Command) Validate() error {
	if c.Op == nil {
		return fmt.Errorf("command without an operation: %w", scstore.ErrInvalid)
	}
	_, opens := c.Op.(OpenSession)
	named := c.ID.Client != ClientID{}
	switch {
	case opens && (!named || c.ID.Seq != 0):
		return fmt.Errorf("open session with command id %s.%d, want a client and number 0: %w", c.ID.Client, c.ID.Seq, scstore.ErrInvalid)
	case !opens && named != (c.ID.Seq != 0):
		return fmt.Errorf("command id %s.%d, want both parts or none: %w", c.ID.Client, c.ID.Seq, scstore.ErrInvalid)
	}
	switch c.Op.(type) {
	case Batch, Ack:
		if named {
			return fmt.Errorf("a batch or a report in a session: sessions keep one result a command: %w", scstore.ErrInvalid)
		}
	}
	if err := validateOp(c.Op); err != nil {
		return err
	}
	if n := c.bodyBytes(); n > MaxCommandBytes-commandHeaderBytes {
		return fmt.Errorf("command of %d bytes, want at most %d: %w", commandHeaderBytes+n, MaxCommandBytes, scstore.ErrInvalid)
	}
	return nil
}

// OpenSession opens the session of the command id's client, with Seq 0. It has no effect on
// an open session. A client whose session has expired reads the outcome of its commands
// from the state, and opens another session under a new id.
type OpenSession struct{}

func (OpenSession) validate() error { return nil }

func (OpenSession) apply(*State) Result { return Result{Code: CodeOK} }

func (o OpenSession) wire(*subject.Codec) Op { return o }
