package names

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: Rename{}, About: subject.NoVolume},
	{Op: Link{}, Traits: subject.Makes, About: subject.NoVolume},
	{Op: Unlink{}, About: subject.NoVolume},
	{Op: Relink{}, About: subject.NoVolume},
	{Op: Make{}, Traits: subject.Makes, About: subject.NoVolume},
	{Op: SetAttr{}, About: subject.NoVolume},
	{Op: SetXattr{}, Traits: subject.Makes, About: subject.NoVolume},
	{Op: RemoveXattr{}, About: subject.NoVolume},
	{Op: Wrote{}, Traits: subject.Repeatable, About: subject.NoVolume},
	{Op: KeepOpen{}, Traits: subject.Repeatable, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (Rename) Kind() subject.OpKind { return 6 }

// Kind returns the number of the operation in the log.
func (Link) Kind() subject.OpKind { return 24 }

// Kind returns the number of the operation in the log.
func (Unlink) Kind() subject.OpKind { return 25 }

// Kind returns the number of the operation in the log.
func (Relink) Kind() subject.OpKind { return 56 }

// Kind returns the number of the operation in the log.
func (Make) Kind() subject.OpKind { return 57 }

// Kind returns the number of the operation in the log.
func (SetAttr) Kind() subject.OpKind { return 58 }

// Kind returns the number of the operation in the log.
func (SetXattr) Kind() subject.OpKind { return 59 }

// Kind returns the number of the operation in the log.
func (RemoveXattr) Kind() subject.OpKind { return 60 }

// Kind returns the number of the operation in the log.
func (Wrote) Kind() subject.OpKind { return 61 }

// Kind returns the number of the operation in the log.
func (KeepOpen) Kind() subject.OpKind { return 62 }
