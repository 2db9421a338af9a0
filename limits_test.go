package scstore_test

import (
	"errors"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// constants evaluates the constants of the module's packages, without their functions and libraries.
type constants struct {
	set      *token.FileSet
	sources  map[string][]string // by import path
	packages map[string]*types.Package
}

const timeSource = `package time
type Duration int64
const (Millisecond Duration = 1e6; Second = 1000 * Millisecond; Minute = 60 * Second; Hour = 60 * Minute)`

// Import is that of types.Importer.
func (c *constants) Import(path string) (*types.Package, error) {
	if c.sources[path] == nil {
		return nil, errors.ErrUnsupported
	}
	if c.packages[path] == nil {
		var files []*ast.File
		for _, text := range c.sources[path] {
			file, _ := parser.ParseFile(c.set, "", text, parser.SkipObjectResolution) // goFiles has parsed it
			files = append(files, file)
		}
		config := types.Config{Importer: c, IgnoreFuncBodies: true, Error: func(error) {}}
		c.packages[path], _ = config.Check(path, c.set, files, nil) // what needs a library stays unknown
	}
	return c.packages[path], nil
}

// value returns that of PACKAGE.NAME, a time in nanoseconds.
func (c *constants) value(name string) (int64, bool) {
	base, name, _ := strings.Cut(name, ".")
	for imported := range c.sources {
		if path.Base(imported) != base {
			continue
		}
		pkg, _ := c.Import(imported)
		if found, ok := pkg.Scope().Lookup(name).(*types.Const); ok {
			n, exact := constant.Int64Val(constant.ToInt(found.Val()))
			if strings.HasSuffix(name, "LeaseMs") {
				n *= int64(time.Millisecond)
			}
			return n, exact
		}
	}
	return 0, false
}

var units = map[string]int64{
	"": 1, "bytes": 1, "Ki": 1 << 10, "KiB": 1 << 10, "Mi": 1 << 20, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40,
	"s": int64(time.Second), "min": int64(time.Minute), "h": int64(time.Hour), "days": int64(24 * time.Hour),
}

func TestLimits_AreThoseOfTheCode(t *testing.T) {
	c := &constants{set: token.NewFileSet(), sources: map[string][]string{"time": {timeSource}}, packages: map[string]*types.Package{}}
	for _, f := range slices.DeleteFunc(goFiles(t), func(f goFile) bool { return f.test }) {
		imported := path.Join(module, f.pkg)
		c.sources[imported] = append(c.sources[imported], f.text)
	}
	page, err := os.ReadFile("docs/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	internal, err := os.ReadFile("internal/LIMITS.md")
	if err != nil {
		t.Fatal(err)
	}
	compared := 0
	for line := range strings.Lines(string(page) + string(internal)) {
		cells := strings.Split(line, "|")
		if len(cells) == 1 || cells[1] == " Limit " || cells[1] == "---" {
			continue
		}
		if len(cells) != 5 {
			t.Fatalf("want a limit, its value and its constant: %s", line)
		}
		value, name := strings.TrimSpace(cells[2]), strings.Trim(cells[3], " `")
		digits, unit, _ := strings.Cut(value, " ")
		n, _ := strconv.ParseInt(strings.ReplaceAll(digits, ",", ""), 10, 64)
		if want, ok := c.value(name); !ok || n*units[unit] != want {
			t.Errorf("%s is %d (found: %v), not %s", name, want, ok, value)
		}
		compared++
	}
	if compared < 100 {
		t.Errorf("only %d limits were compared", compared)
	}
}
