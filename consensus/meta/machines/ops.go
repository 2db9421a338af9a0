package machines

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: NameVM{}, Scope: subject.ScopeNames, Traits: subject.Repeatable | subject.Makes, About: subject.NoVolume},
	{Op: UnnameVM{}, Scope: subject.ScopeNames, Traits: subject.Repeatable, About: subject.NoVolume},
	{Op: CreateVM{}, Scope: subject.ScopeVolumes, Traits: subject.Repeatable | subject.Makes, About: subject.NoVolume},
	{Op: RemoveVM{}, Scope: subject.ScopeVolumes, About: subject.NoVolume},
	{Op: SetVM{}, Scope: subject.ScopeVolumes, About: subject.NoVolume},
	{Op: ReportVM{}, Scope: subject.ScopeVolumes, About: subject.NoVolume},
	{Op: ChangeVM{}, Scope: subject.ScopeVolumes, Level: subject.LevelDevices, About: subject.NoVolume},
	{Op: SnapshotVM{}, Scope: subject.ScopeVolumes, Level: subject.LevelOrigins, About: subject.NoVolume},
	{Op: SetVMLayout{}, Scope: subject.ScopeVolumes, Level: subject.LevelOrigins, About: subject.NoVolume},
	{Op: SetVMIdentity{}, Scope: subject.ScopeVolumes, Level: subject.LevelIdentity, About: subject.NoVolume},
	{Op: PauseVM{}, Scope: subject.ScopeVolumes, Level: subject.LevelScopes, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (NameVM) Kind() subject.OpKind { return 63 }

// Kind returns the number of the operation in the log.
func (UnnameVM) Kind() subject.OpKind { return 64 }

// Kind returns the number of the operation in the log.
func (CreateVM) Kind() subject.OpKind { return 65 }

// Kind returns the number of the operation in the log.
func (RemoveVM) Kind() subject.OpKind { return 66 }

// Kind returns the number of the operation in the log.
func (SetVM) Kind() subject.OpKind { return 67 }

// Kind returns the number of the operation in the log.
func (ReportVM) Kind() subject.OpKind { return 68 }

// Kind returns the number of the operation in the log.
func (ChangeVM) Kind() subject.OpKind { return 111 }
