package main

import (
	"go/types"
	"iter"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// subject finds the name of a package's member at the beginning of a message of apidiff, such as "(*Client).GC: removed".
var subject = regexp.MustCompile(`\w+`)

// values matches the numbers in a message about a constant. They are left out, so that a limit is accepted only once.
var values = regexp.MustCompile(`(value changed) from .*`)

func isInternal(p *types.Package) bool { return strings.Contains(p.Path()+"/", "/internal/") }

// breaks returns the incompatible changes of all that a program outside the module can use.
func breaks(released, present []*types.Package) (list []string) {
	exposed := exposedTypes(released)
	for _, old := range released {
		if isInternal(old) && exposed[old.Path()] == nil {
			continue
		}
		i := slices.IndexFunc(present, func(p *types.Package) bool { return p.Path() == old.Path() })
		if i < 0 {
			list = append(list, old.Path()+": removed")
			continue
		}
		for _, c := range apidiff.Changes(old, present[i]).Changes {
			if !c.Compatible && (!isInternal(old) || exposed[old.Path()][subject.FindString(c.Message)]) {
				list = append(list, old.Path()+": "+values.ReplaceAllString(c.Message, "$1"))
			}
		}
	}
	return list
}

// typeSet has names of types, by the paths of their packages.
type typeSet map[string]map[string]bool

// exposedTypes returns the types to which the exported names of the public packages lead.
func exposedTypes(all []*types.Package) typeSet {
	set := typeSet{}
	for _, p := range all {
		for _, name := range p.Scope().Names() {
			if member := p.Scope().Lookup(name); member.Exported() && !isInternal(p) {
				set.visit(member.Type())
			}
		}
	}
	return set
}

func (s typeSet) visit(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			s.visit(argument)
		}
		if s.add(t.Obj()) {
			s.visit(t.Underlying())
			visitExported(s, t.Methods())
		}
	case *types.Interface:
		visitExported(s, t.Methods())
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() || field.Embedded() {
				s.visit(field.Type())
			}
		}
	case *types.Signature:
		s.visit(t.Params())
		s.visit(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			s.visit(v.Type())
		}
	case *types.Map:
		s.visit(t.Key())
		s.visit(t.Elem())
	case interface{ Elem() types.Type }:
		s.visit(t.Elem())
	}
}

func visitExported(s typeSet, methods iter.Seq[*types.Func]) {
	for method := range methods {
		if method.Exported() {
			s.visit(method.Type())
		}
	}
}

// add reports whether the type is new in the set.
func (s typeSet) add(name *types.TypeName) bool {
	if name.Pkg() == nil || s[name.Pkg().Path()][name.Name()] {
		return false
	}
	if s[name.Pkg().Path()] == nil {
		s[name.Pkg().Path()] = map[string]bool{}
	}
	s[name.Pkg().Path()][name.Name()] = true
	return true
}
