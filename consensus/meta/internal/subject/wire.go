package subject

import (
	"encoding/binary"
	"fmt"

	"scstore"
)

// The format of results, by the rules of those of package meta.
//
//	Result, version 1: 12 bytes and a body
//	   0  4  "SCMR"
//	   4  1  version, 1
//	   5  3  0
//	   8  4  body's length
//	  12     1 code, 1 outcome, 16 id, 8 fence, position, 8 number, list of results
const (
	resultVersion     = 1
	resultHeaderBytes = 12
)

var resultMagic = [4]byte{'S', 'C', 'M', 'R'}

// AppendTo appends the result's encoding to b, with which a member returns it to the
// proposer.
func (r Result) AppendTo(b []byte) []byte {
	b = append(b, resultMagic[:]...)
	b = append(b, resultVersion, 0, 0, 0)
	start := len(b)
	b = binary.BigEndian.AppendUint32(b, 0)
	w := Codec{Mode: Writing, Bytes: b}
	wireResult(&w, &r, 2)
	binary.BigEndian.PutUint32(w.Bytes[start:], uint32(len(w.Bytes)-start-4))
	return w.Bytes
}

// ParseResult reads one result from the start of b and returns the rest. Errors:
// ErrVersion, ErrCorrupt.
func ParseResult(b []byte) (Result, []byte, error) {
	if len(b) < resultHeaderBytes || [4]byte(b) != resultMagic {
		return Result{}, nil, fmt.Errorf("parse result: no header: %w", scstore.ErrCorrupt)
	}
	if b[4] != resultVersion {
		return Result{}, nil, fmt.Errorf("parse result: version %d, want %d: %w", b[4], resultVersion, scstore.ErrVersion)
	}
	length := binary.BigEndian.Uint32(b[8:])
	if b[5] != 0 || b[6] != 0 || b[7] != 0 || int64(length) > int64(len(b)-resultHeaderBytes) {
		return Result{}, nil, fmt.Errorf("parse result: bad header: %w", scstore.ErrCorrupt)
	}
	c := Codec{Mode: Reading, Bytes: b[resultHeaderBytes:][:length]}
	var r Result
	wireResult(&c, &r, 2)
	switch {
	case c.Newer:
		return Result{}, nil, fmt.Errorf("parse result: code or outcome of a newer release: %w", scstore.ErrVersion)
	case c.Failed || len(c.Bytes) > 0:
		return Result{}, nil, fmt.Errorf("parse result: bad body: %w", scstore.ErrCorrupt)
	}
	return r, b[resultHeaderBytes+int(length):], nil
}

// wireResult encodes or decodes a result and the results in it, depth levels deep. A batch
// of reports has two levels.
func wireResult(c *Codec, r *Result, depth int) {
	WireOutcome(c, r)
	if depth == 0 {
		c.Zeros(2)
		return
	}
	List(c, &r.Each, max(MaxBatchOps, MaxAcks), func(c *Codec, each *Result) { wireResult(c, each, depth-1) })
}

// WireOutcome encodes or decodes the fields that all results have.
func WireOutcome(c *Codec, r *Result) {
	Octet(c, &r.Code)
	Octet(c, &r.Outcome)
	c.Fixed(r.ID[:])
	Number(c, &r.Fence)
	c.Position(&r.Position)
	Number(c, &r.Number)
	if c.Mode == Reading && !c.Failed && (!r.Code.valid() || r.Outcome > OutcomeDropped) {
		c.Failed, c.Newer = true, true
	}
}
