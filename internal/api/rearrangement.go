package api

import (
	"cmp"
	"reflect"
	"strings"
)

// Rearrangement says which volumes a call gives other names or another VM. They may inherit other policies then, so package safeguard
// compares their protection. The zero value is none.
type Rearrangement struct {
	Subject string // the name of the volume, the folder or the VM that the call is about
	DryRun  bool

	Renames []Renaming

	VM             string // that gets or loses disks. It may be new
	Attach, Detach []string
	RemovesVM      bool

	Undelete *Undelete

	// Unforeseen has volumes and folders that may inherit anything afterwards.
	Unforeseen []string
}

// Renaming is the old and the new name of a volume or a folder.
type Renaming struct{ From, To string }

func rearrangedByRename(in renaming) Rearrangement {
	from, to := strings.Trim(in.Name, "/"), strings.Trim(in.Body.To, "/")
	return Rearrangement{Subject: to, Renames: []Renaming{{from, to}}}
}

func rearrangedByDisks(vm string, attach, detach []string) Rearrangement {
	if len(attach)+len(detach) == 0 {
		return Rearrangement{}
	}
	return Rearrangement{Subject: vm, VM: vm, Attach: attach, Detach: detach}
}

func rearrangedByUndelete(in with[Undelete]) Rearrangement {
	return Rearrangement{Subject: cmp.Or(in.Body.As, in.Body.Name), Undelete: &in.Body}
}

// rearrangedByRestore covers the settings, which give folders policies. Any other restore makes new volumes.
func rearrangedByRestore(in with[RestoreBackup]) Rearrangement {
	if in.Body.Name != SettingsName {
		return Rearrangement{}
	}
	return Rearrangement{Subject: SettingsName, Unforeseen: []string{"/"}}
}

func (i *invocation[In, Out]) Rearrangement() Rearrangement {
	if i.op.rearranges == nil {
		return Rearrangement{}
	}
	r := i.op.rearranges(i.in)
	r.DryRun = r.DryRun || isDryRun(reflect.ValueOf(i.in))
	return r
}

func (i *invocation[In, Out]) Warn(warnings []string) {
	field := reflect.ValueOf(&i.out).Elem().FieldByName(warningsField)
	field.Set(reflect.AppendSlice(field, reflect.ValueOf(warnings)))
}

// warningsField is in the result of every call that rearranges.
const warningsField = "Warnings"

func hasWarnings[Out any]() bool {
	_, has := reflect.TypeFor[Out]().FieldByName(warningsField)
	return has
}
