package meta

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Batch is many operations in one entry: the proposal that a host makes every few tens of
// milliseconds for its volumes in a group. Each operation is applied separately, in order,
// with its result in Result.Each. One that is refused does not affect the others. Only
// repeatable operations can be part of a batch, so it needs no session: if its outcome is
// unknown, it can be proposed again.
type Batch struct {
	Ops []Op
}

func (o Batch) validate() error {
	if len(o.Ops) == 0 || len(o.Ops) > MaxBatchOps {
		return fmt.Errorf("batch of %d operations, want 1 to %d: %w", len(o.Ops), MaxBatchOps, scstore.ErrInvalid)
	}
	for i, op := range o.Ops {
		if op == nil || ops[op.Kind()].Traits&subject.Batchable == 0 {
			return fmt.Errorf("operation %d of a batch, %T, can't be part of one: %w", i, op, scstore.ErrInvalid)
		}
		if err := validateOp(op); err != nil {
			return fmt.Errorf("operation %d of a batch: %w", i, err)
		}
	}
	return nil
}

func (o Batch) apply(s *State) Result {
	each := make([]Result, len(o.Ops))
	for i, op := range o.Ops {
		each[i] = s.applyOp(op)
	}
	return Result{Code: CodeOK, Each: each}
}

// Refusal returns why a command changed nothing, or nil if it may have. A Batch changes nothing if
// each of its parts was refused.
func Refusal(op Op, r Result) error {
	if _, ok := op.(Batch); ok && len(r.Each) > 0 && !slices.ContainsFunc(r.Each, func(part Result) bool { return part.Code == CodeOK }) {
		return r.Each[0].Err()
	}
	return r.Err()
}

func (o Batch) wire(c *subject.Codec) Op {
	subject.List(c, &o.Ops, MaxBatchOps, func(c *subject.Codec, op *Op) {
		var kind subject.OpKind
		if c.Mode != subject.Reading {
			kind = (*op).Kind()
		}
		subject.Octet(c, &kind)
		if c.Mode != subject.Reading {
			wireOp(c, *op)
			return
		}
		zero := ops[kind].Op
		switch {
		case c.Failed:
		case zero == nil:
			c.Failed, c.Newer = true, true
		case ops[kind].Traits&subject.Batchable == 0:
			c.Failed = true
		default:
			*op = wireOp(c, zero)
		}
	})
	return o
}

// bodyBytes returns the encoded length of the command without its header.
func (c Command) bodyBytes() int {
	count := subject.Codec{Mode: subject.Counting}
	wireOp(&count, c.Op)
	return count.Count
}

// appendBody appends the operation's fields.
func (c Command) appendBody(b []byte) []byte {
	w := subject.Codec{Mode: subject.Writing, Bytes: b}
	wireOp(&w, c.Op)
	return w.Bytes
}
