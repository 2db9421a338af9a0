package target

import (
	"context"
	"fmt"
	"time"

	"scstore"
)

// ErrReadOnly is the answer of a read-only store to every change.
var ErrReadOnly = scstore.Hint(fmt.Errorf("this cluster only restores from the target: %w", scstore.ErrReadOnly),
	"to let this cluster change it, run scstore backup target set NAME --read-only=false")

// ReadOnly returns a store that sends no request which could change the target.
func ReadOnly(s Store) Store { return readOnly{s} }

type readOnly struct{ Store }

func (readOnly) Put(context.Context, string, []byte, time.Time) error { return ErrReadOnly }
func (readOnly) Remove(context.Context, []Object) ([]Object, error)   { return nil, ErrReadOnly }
func (readOnly) Lock(context.Context, Object, time.Time) error        { return ErrReadOnly }
