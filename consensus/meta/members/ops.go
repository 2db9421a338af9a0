package members

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: SetCluster{}, Traits: subject.Repeatable | subject.OfMembers},
	{Op: SetSite{}, Traits: subject.OfMembers},
	{Op: RemoveSite{}, Traits: subject.Repeatable | subject.OfMembers},
	{Op: AddHost{}, Traits: subject.Repeatable | subject.OfMembers | subject.Makes},
	{Op: UpdateHost{}, Traits: subject.OfMembers},
	{Op: Boot{}, Traits: subject.Repeatable | subject.OfMembers, About: subject.NoVolume},
	{Op: AddToken{}, Traits: subject.Repeatable | subject.Makes},
	{Op: UseToken{}, Traits: subject.Repeatable},
	{Op: AllocReplica{}, Traits: subject.Repeatable | subject.OfMembers},
	{Op: FreeReplica{}, Traits: subject.Repeatable | subject.OfMembers, Later: "a group of which a host gets rid of its replica"},
})

// Kind returns the number of the operation in the log.
func (SetCluster) Kind() subject.OpKind { return 12 }

// Kind returns the number of the operation in the log.
func (SetSite) Kind() subject.OpKind { return 13 }

// Kind returns the number of the operation in the log.
func (RemoveSite) Kind() subject.OpKind { return 14 }

// Kind returns the number of the operation in the log.
func (AddHost) Kind() subject.OpKind { return 15 }

// Kind returns the number of the operation in the log.
func (UpdateHost) Kind() subject.OpKind { return 16 }

// Kind returns the number of the operation in the log.
func (Boot) Kind() subject.OpKind { return 17 }

// Kind returns the number of the operation in the log.
func (AddToken) Kind() subject.OpKind { return 18 }

// Kind returns the number of the operation in the log.
func (UseToken) Kind() subject.OpKind { return 19 }

// Kind returns the number of the operation in the log.
func (AllocReplica) Kind() subject.OpKind { return 20 }

// Kind returns the number of the operation in the log.
func (FreeReplica) Kind() subject.OpKind { return 21 }
