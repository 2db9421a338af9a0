package accounts

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Code
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: AddUser{}, Scope: subject.ScopeNames, Traits: subject.Makes, About: subject.NoVolume},
	{Op: RemoveUser{}, Scope: subject.ScopeNames, About: subject.NoVolume},
	{Op: SetPassword{}, Scope: subject.ScopeNames, About: subject.NoVolume},
	{Op: SetRole{}, Scope: subject.ScopeNames, About: subject.NoVolume},
	{Op: AddToken{}, Scope: subject.ScopeNames, About: subject.NoVolume},
	{Op: RevokeToken{}, Scope: subject.ScopeNames, Traits: subject.Repeatable, About: subject.NoVolume},
	{Op: SetProject{}, Scope: subject.ScopeNames, Traits: subject.Makes, About: subject.NoVolume},
	{Op: RemoveProject{}, Scope: subject.ScopeNames, About: subject.NoVolume},
	{Op: Reserve{}, Scope: subject.ScopeNames, Traits: subject.Repeatable | subject.Makes, About: subject.NoVolume},
	{Op: Unreserve{}, Scope: subject.ScopeNames, Traits: subject.Repeatable, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (AddUser) Kind() subject.OpKind { return 81 }

// Kind returns the number of the operation in the log.
func (RemoveUser) Kind() subject.OpKind { return 82 }

// Kind returns the number of the operation in the log.
func (SetPassword) Kind() subject.OpKind { return 83 }

// Kind returns the number of the operation in the log.
func (SetRole) Kind() subject.OpKind { return 84 }

// Kind returns the number of the operation in the log.
func (AddToken) Kind() subject.OpKind { return 85 }

// Kind returns the number of the operation in the log.
func (RevokeToken) Kind() subject.OpKind { return 86 }

// Kind returns the number of the operation in the log.
func (SetProject) Kind() subject.OpKind { return 87 }

// Kind returns the number of the operation in the log.
func (RemoveProject) Kind() subject.OpKind { return 88 }

// Kind returns the number of the operation in the log.
func (Reserve) Kind() subject.OpKind { return 89 }

// Kind returns the number of the operation in the log.
func (Unreserve) Kind() subject.OpKind { return 90 }
