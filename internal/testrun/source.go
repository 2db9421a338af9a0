package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
)

// slowDirective, above a test, moves it from make test to make test-all.
const slowDirective = "//test:slow"

var testName = regexp.MustCompile(`^(Test|Fuzz)([^a-z]|$)`)

// id names a test or a subtest. Without a name it is the package.
type id struct{ folder, name string }

// test is a test or a fuzz target in the source.
type test struct {
	id
	slow    bool
	virtual bool // it uses testing/synctest
}

// folderOf returns the folder of a package of this module.
func folderOf(importPath string) string {
	return path.Clean("." + strings.TrimPrefix(importPath, "scstore"))
}

// findTests returns the tests that packages have under build tags.
func findTests(tags string, patterns ...string) (tests []test, err error) {
	const format = `{{.ImportPath}} {{join .TestGoFiles " "}} {{join .XTestGoFiles " "}}`
	list := exec.Command("go", append([]string{"list", "-find", "-tags=" + tags, "-f", format}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list the packages: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line)
		found, err := parseTests(folderOf(words[0]), words[1:]...)
		if err != nil {
			return nil, err
		}
		tests = append(tests, found...)
	}
	return tests, nil
}

// parseTests returns the tests in files of a folder.
func parseTests(folder string, files ...string) (tests []test, err error) {
	var functions []*ast.FuncDecl
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(folder, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				functions = append(functions, f)
			}
		}
	}
	virtual := usersOf("synctest", functions)
	for _, f := range functions {
		if name := f.Name.Name; f.Recv == nil && testName.MatchString(name) && name != "TestMain" {
			slow := f.Doc != nil && slices.ContainsFunc(f.Doc.List, func(c *ast.Comment) bool { return c.Text == slowDirective })
			tests = append(tests, test{id: id{folder, name}, slow: slow, virtual: virtual[name]})
		}
	}
	return tests, nil
}

// usersOf returns the functions that use an identifier, directly or through others. It compares names and not types,
// so it may find too many.
func usersOf(name string, functions []*ast.FuncDecl) map[string]bool {
	direct := map[string][]string{}
	for _, f := range functions {
		for node := range ast.Preorder(f.Body) {
			if used, ok := node.(*ast.Ident); ok {
				direct[used.Name] = append(direct[used.Name], f.Name.Name)
			}
		}
	}
	users := map[string]bool{}
	for next := slices.Clone(direct[name]); len(next) > 0; next = next[1:] {
		if user := next[0]; !users[user] {
			users[user] = true
			next = append(next, direct[user]...)
		}
	}
	return users
}
