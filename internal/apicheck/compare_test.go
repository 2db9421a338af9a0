package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// module is a list of packages, each of which may import the first.
type module []*types.Package

func (m module) Import(string) (*types.Package, error) { return m[0], nil }

func compile(t *testing.T, internal string) (m module) {
	t.Helper()
	for _, p := range [][2]string{
		{"m/internal/api", "package api; " + internal},
		{"m/client", `package client; import "m/internal/api"; type Client = api.Client`},
	} {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "", p[1], 0)
		if err != nil {
			t.Fatal(err)
		}
		checked, err := (&types.Config{Importer: m}).Check(p[0], files, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		m = append(m, checked)
	}
	return m
}

func TestBreaks_SeesThroughAliasesAndNoFurther(t *testing.T) {
	const released = `type Client struct{}; func (*Client) GC() []Result { return nil }
		type Result struct{ Freed int; Host Host }; type Host interface{ Name() }; type Server struct{ Port int }`
	for _, c := range []struct{ old, changed, want string }{
		{"GC()", "GC(int)", "(*Client).GC: changed"},
		{"Freed int;", "", "Result.Freed: removed"},
		{"Name()", "Name(); Site()", "Host.Site: added"},
		{"Freed int;", "Freed, Kept int;", ""},
		{"Port int", "", ""},
	} {
		got := strings.Join(breaks(compile(t, released), compile(t, strings.Replace(released, c.old, c.changed, 1))), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%q becomes %q: got %q, want %q", c.old, c.changed, got, c.want)
		}
	}
}
