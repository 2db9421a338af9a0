package networks

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: CreateNetwork{}, Traits: subject.Makes, About: subject.NoVolume},
	{Op: RemoveNetwork{}, About: subject.NoVolume},
	{Op: AttachPort{}, Traits: subject.Makes, About: subject.NoVolume},
	{Op: DetachPort{}, About: subject.NoVolume},
	{Op: Expose{}, Traits: subject.Repeatable | subject.Makes, About: subject.NoVolume},
	{Op: Unexpose{}, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (CreateNetwork) Kind() subject.OpKind { return 72 }

// Kind returns the number of the operation in the log.
func (RemoveNetwork) Kind() subject.OpKind { return 73 }

// Kind returns the number of the operation in the log.
func (AttachPort) Kind() subject.OpKind { return 74 }

// Kind returns the number of the operation in the log.
func (DetachPort) Kind() subject.OpKind { return 75 }

// Kind returns the number of the operation in the log.
func (Expose) Kind() subject.OpKind { return 76 }

// Kind returns the number of the operation in the log.
func (Unexpose) Kind() subject.OpKind { return 77 }
