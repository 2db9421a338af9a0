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
	{Op: SetGateway{}, Level: subject.LevelGateways, About: subject.NoVolume},
	{Op: SetRule{}, Level: subject.LevelGateways, About: subject.NoVolume},
	{Op: AddPublic{}, Level: subject.LevelGateways, Traits: subject.Makes, About: subject.NoVolume},
	{Op: AttachPublic{}, Level: subject.LevelGateways, About: subject.NoVolume},
	{Op: RemovePublic{}, Level: subject.LevelGateways, About: subject.NoVolume},
	{Op: ExposeWith{}, Level: subject.LevelGateways, Traits: subject.Makes, About: subject.NoVolume},
	{Op: SetRuleBy{}, Level: subject.LevelOrigins, About: subject.NoVolume},
	{Op: SetNameservers{}, Level: subject.LevelAnnex, About: subject.NoVolume},
	{Op: CopyNetwork{}, Level: subject.LevelHistory, Traits: subject.Makes, About: subject.NoVolume},
	{Op: SetOriginal{}, Level: subject.LevelHistory, About: subject.NoVolume},
	{Op: CreateIsolated{}, Level: subject.LevelRouting, Traits: subject.Makes, About: subject.NoVolume},
	{Op: SetRouting{}, Level: subject.LevelRouting, About: subject.NoVolume},
	{Op: SetRuleWide{}, Level: subject.LevelRouting, About: subject.NoVolume},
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

// Kind returns the number of the operation in the log.
func (SetGateway) Kind() subject.OpKind { return 112 }

// Kind returns the number of the operation in the log.
func (SetRule) Kind() subject.OpKind { return 113 }

// Kind returns the number of the operation in the log.
func (AddPublic) Kind() subject.OpKind { return 114 }

// Kind returns the number of the operation in the log.
func (AttachPublic) Kind() subject.OpKind { return 115 }

// Kind returns the number of the operation in the log.
func (RemovePublic) Kind() subject.OpKind { return 116 }

// Kind returns the number of the operation in the log.
func (ExposeWith) Kind() subject.OpKind { return 117 }
