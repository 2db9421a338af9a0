package scstore_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Limits of the source, tests excepted.
const (
	maxFileLines     = 600
	maxFunctionLines = 70
)

// goFile is a source file of the module, with any build tags.
type goFile struct {
	path    string // from the root, with slashes
	pkg     string // its folder, "." for the root
	test    bool
	imports []string
	text    string
	lines   func(token.Pos) int
	syntax  *ast.File
}

// goFiles parses the module's source. The tools' module is not part of it.
func goFiles(t *testing.T) []goFile {
	t.Helper()
	var files []goFile
	set := token.NewFileSet()
	err := filepath.WalkDir(".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		if entry.IsDir() {
			base := entry.Name()
			if name != "." && strings.HasPrefix(base, ".") || base == "testdata" || name == "internal/tools" || name == "bin" || name == "build" {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") {
			return nil
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(set, name, text, parser.ParseComments)
		if err != nil {
			return err
		}
		f := goFile{
			path: name, pkg: path.Dir(name), test: strings.HasSuffix(name, "_test.go"), text: string(text), syntax: syntax,
			lines: func(p token.Pos) int { return set.Position(p).Line },
		}
		for _, spec := range syntax.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			f.imports = append(f.imports, imported)
		}
		files = append(files, f)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 10 {
		t.Fatalf("only %d Go files found", len(files))
	}
	return files
}

// section returns the part of a document below the heading "## ... title".
func section(t *testing.T, file, title string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for part := range strings.SplitSeq("\n"+string(b), "\n## ") {
		heading, body, _ := strings.Cut(part, "\n")
		if strings.TrimLeft(heading, "0123456789. ") == title {
			return body
		}
	}
	t.Fatalf("%s has no section %q", file, title)
	return ""
}

func TestHouse_EveryPackageHasExactlyOneComment(t *testing.T) {
	where := map[string][]string{}
	for _, f := range goFiles(t) {
		if f.test {
			continue
		}
		where[f.pkg] = append(where[f.pkg], []string{}...)
		if f.syntax.Doc != nil {
			where[f.pkg] = append(where[f.pkg], f.path)
			want := "Package " + f.syntax.Name.Name + " "
			if f.syntax.Name.Name == "main" {
				want = "Command "
			}
			if first := f.syntax.Doc.Text(); !strings.HasPrefix(first, want) {
				t.Errorf("%s: the package comment begins %.40q, want %q", f.path, first, want)
			}
		}
	}
	for pkg, files := range where {
		if len(files) != 1 {
			t.Errorf("package %s has %d package comments: %v", pkg, len(files), files)
		}
	}
}

func TestHouse_FilesAndFunctionsAreShort(t *testing.T) {
	for _, f := range goFiles(t) {
		if f.test {
			continue
		}
		if n := strings.Count(f.text, "\n"); n > maxFileLines {
			t.Errorf("%s has %d lines, more than %d: two subjects in one file?", f.path, n, maxFileLines)
		}
		for _, decl := range f.syntax.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok {
				if n := f.lines(fn.End()) - f.lines(fn.Pos()) + 1; n > maxFunctionLines {
					t.Errorf("%s: %s has %d lines, more than %d", f.path, fn.Name.Name, n, maxFunctionLines)
				}
			}
		}
	}
}

func TestHouse_SystemCallsAndUnsafeStayInTheirFiles(t *testing.T) {
	for _, f := range goFiles(t) {
		stem := strings.TrimSuffix(strings.TrimSuffix(f.path, ".go"), "_test")
		for _, imported := range f.imports {
			switch {
			case imported == "unsafe" && !strings.HasSuffix(stem, "_unsafe"):
				t.Errorf("%s imports unsafe; only files named *_unsafe.go may", f.path)
			case imported == "C":
				t.Errorf("%s uses cgo", f.path)
			case imported == "golang.org/x/sys/unix" && !strings.HasSuffix(stem, "_linux") && !strings.HasSuffix(stem, "_unsafe"):
				t.Errorf("%s imports %s; only files named *_linux.go may", f.path, imported)
			}
		}
	}
}

func TestHouse_NoTestIsSkipped(t *testing.T) {
	for _, f := range goFiles(t) {
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok && f.test && slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, sel.Sel.Name) {
				t.Errorf("%s:%d skips a test; a missing tool fails it by name", f.path, f.lines(n.Pos()))
			}
			return true
		})
	}
}

var folderCell = regexp.MustCompile("(?m)^\\| `([^`]+)` \\|")

func TestHouse_CodeMapHasASubjectForEveryPackageAndExistingFoldersOnly(t *testing.T) {
	var subjects []string
	for _, m := range folderCell.FindAllStringSubmatch(section(t, "ARCHITECTURE.md", "Code map"), -1) {
		subjects = append(subjects, m[1])
		if _, err := os.Stat(m[1]); err != nil {
			t.Errorf("the code map names %s: %v", m[1], err)
		}
	}
	for pkg := range layers { // which has every package
		if !slices.ContainsFunc(subjects, func(folder string) bool { return within(pkg, folder) }) {
			t.Errorf("the code map has no subject for %s", pkg)
		}
	}
}

var featureRow = regexp.MustCompile("(?m)^\\|[^|]+\\| `([^`]+)` \\| `([^`]+)` \\|$")

// TestHouse_TheWayOfAFeatureIsThatOfTheCode: CONTRIBUTING.md shows what the code has.
func TestHouse_TheWayOfAFeatureIsThatOfTheCode(t *testing.T) {
	rows := featureRow.FindAllStringSubmatch(section(t, "CONTRIBUTING.md", "To add a feature"), -1)
	if len(rows) < 5 {
		t.Errorf("%d steps", len(rows))
	}
	for _, r := range rows {
		if text, err := os.ReadFile(r[1]); err != nil || !strings.Contains(string(text), r[2]) {
			t.Errorf("%s has no %q (%v)", r[1], r[2], err)
		}
	}
}

var (
	stepWord = regexp.MustCompile(`\bsteps?\b`)
	stepMark = regexp.MustCompile(`\b[WR][1-9]\b`)
)

// TestHouse_StepsAreTheSameInCodeAndArchitecture: the steps of the write and read path in
// ARCHITECTURE.md are those that comments name with the word "step".
func TestHouse_StepsAreTheSameInCodeAndArchitecture(t *testing.T) {
	drawn := stepMark.FindAllString(section(t, "ARCHITECTURE.md", "One write, one read"), -1)
	code := map[string]bool{}
	for _, f := range goFiles(t) {
		if f.test {
			continue
		}
		for _, group := range f.syntax.Comments {
			if !stepWord.MatchString(group.Text()) {
				continue
			}
			for _, mark := range stepMark.FindAllString(group.Text(), -1) {
				code[mark] = true
				if !slices.Contains(drawn, mark) {
					t.Errorf("%s names step %s, which ARCHITECTURE.md does not have", f.path, mark)
				}
			}
		}
	}
	for _, mark := range drawn {
		if !code[mark] {
			t.Errorf("ARCHITECTURE.md has step %s, which no comment in the code names", mark)
		}
	}
}

// TestHouse_FailPointsAreForcedByTestsAndNotShipped: the build tag is known to one
// package, the program is built without it, and each point is met by a test of real
// processes.
func TestHouse_FailPointsAreForcedByTestsAndNotShipped(t *testing.T) {
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	build := regexp.MustCompile(`(?m)^build:.*\n((?:\t.*\n)+)`).FindStringSubmatch(string(makefile))
	if build == nil || strings.Contains(build[1], "-tags") {
		t.Errorf("make build does not build the program, or with tags: %q", build)
	}
	var tests strings.Builder
	points := map[string]string{}
	for _, f := range goFiles(t) {
		if f.pkg == "e2e" && f.test {
			tests.WriteString(f.text)
		}
		if f.pkg != "internal/base/failpoint" && regexp.MustCompile(`(?m)^//go:build .*\bfailpoints\b`).MatchString(f.text) {
			t.Errorf("%s depends on the build tag of the fail points", f.path)
		}
		for _, m := range regexp.MustCompile(`failpoint\.Hit\(("[^"]+")\)`).FindAllStringSubmatch(f.text, -1) {
			if !f.test {
				points[m[1]] = f.path
			}
		}
	}
	if len(points) == 0 {
		t.Error("there is no fail point")
	}
	for point, file := range points {
		if !strings.Contains(tests.String(), point) {
			t.Errorf("%s has the fail point %s, which no test of e2e forces", file, point)
		}
		if !strings.Contains(section(t, "ARCHITECTURE.md", "Testing strategy"), strings.Trim(point, `"`)) {
			t.Errorf("ARCHITECTURE.md does not say where the fail point %s is", point)
		}
	}
}

func TestHouse_CommandsOfTheReadmeAreMakeTargets(t *testing.T) {
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{"demo", "test"} {
		if !strings.Contains(string(readme), "make "+target) {
			t.Errorf("README.md does not say \"make %s\"", target)
		}
	}
	for doc, text := range documents(t, "*.md", "docs/*.md") {
		for _, m := range regexp.MustCompile("(?m)(?:`|^ +|^\\$ )make ([a-z0-9-]+)").FindAllStringSubmatch(text, -1) {
			if !regexp.MustCompile(`(?m)^` + m[1] + `:`).Match(makefile) {
				t.Errorf("%s says \"make %s\", which is no target", doc, m[1])
			}
		}
	}
}

var decisionForm = []string{"## Context", "## Decision", "## For", "## Against", "## What would change our mind"}

// TestHouse_DecisionsHaveOneForm: each page has the same headings in the same order, and
// the list names all pages.
func TestHouse_DecisionsHaveOneForm(t *testing.T) {
	list, err := os.ReadFile("docs/decisions/README.md")
	if err != nil {
		t.Fatal(err)
	}
	pages, err := filepath.Glob("docs/decisions/[0-9]*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	heading := regexp.MustCompile(`(?m)^## .*$`)
	for _, page := range pages {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		if got := heading.FindAllString(string(b), -1); !slices.Equal(got, decisionForm) {
			t.Errorf("%s has the headings %q, want %q", page, got, decisionForm)
		}
		number, title, ok := strings.Cut(strings.TrimPrefix(strings.SplitN(string(b), "\n", 2)[0], "# "), ". ")
		if line := fmt.Sprintf("- [%s](%s) %s\n", number, filepath.Base(page), title); !ok || !strings.Contains(string(list), line) {
			t.Errorf("docs/decisions/README.md lacks %q", line)
		}
	}
	if got := strings.Count(string(list), "\n- ["); got != len(pages) {
		t.Errorf("docs/decisions/README.md lists %d pages, there are %d", got, len(pages))
	}
}

// maxArchitectureWords keeps the document short enough to read at once.
const maxArchitectureWords = 4500

func TestHouse_ArchitectureIsOneSitting(t *testing.T) {
	b, err := os.ReadFile("ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	if n := len(strings.Fields(string(b))); n > maxArchitectureWords {
		t.Errorf("ARCHITECTURE.md has %d words, want at most %d: move what only one package needs to its DESIGN.md", n, maxArchitectureWords)
	}
}

// TestHouse_OperationsThatNobodyProposesSaySo: the tables of operations name what will
// propose each one that no code outside of the state machine and its simulation makes.
func TestHouse_OperationsThatNobodyProposesSaySo(t *testing.T) {
	var code strings.Builder
	var rows [][]string // package, operation, other columns
	row := regexp.MustCompile(`(?m)^\t\{Op: (\w+)\{\}(.*)\},$`)
	for _, f := range goFiles(t) {
		if !f.test && strings.HasPrefix(f.pkg, "consensus/meta") {
			for _, m := range row.FindAllStringSubmatch(f.text, -1) {
				rows = append(rows, []string{path.Base(f.pkg), m[1], m[2]})
			}
		}
		if !f.test && f.pkg != "sim" && !strings.HasPrefix(f.pkg, "consensus") {
			code.WriteString(f.text)
		}
	}
	if len(rows) < 50 {
		t.Fatalf("%d rows of operations", len(rows))
	}
	for _, row := range rows {
		// A host writes an operation as a literal, or takes it out of a later operation that embeds it.
		spellings := []string{"meta." + row[1] + "{", row[0] + "." + row[1] + "{", "return op." + row[1] + "\n"}
		proposed := slices.ContainsFunc(spellings, func(s string) bool { return strings.Contains(code.String(), s) })
		if later := strings.Contains(row[2], "Later: "); proposed == later {
			t.Errorf("%s: proposed by a host: %v, its row has Later: %v", row[1], proposed, later)
		}
	}
}

// hintCommand is where a hint begins to say what to run.
var hintCommand = regexp.MustCompile(`scstore [a-z]|chmod |dd |mkdir |mknod |mv |qemu-img |truncate |--[a-z]`)

// TestHouse_HintsQuoteWhatACommandNames: a person pastes the command of a hint into a shell,
// whatever the folder or the volume is called.
func TestHouse_HintsQuoteWhatACommandNames(t *testing.T) {
	plain := []string{"DefaultListen", "cmd.CommandPath()", "KindOf(e.Kind)", "tunDevice"} // never special to a shell
	commands := 0
	for _, f := range goFiles(t) {
		if f.test {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) < 3 || !strings.HasSuffix(types.ExprString(call.Fun), "Hint") {
				return true
			}
			format := types.ExprString(call.Args[1])
			begin := hintCommand.FindStringIndex(format)
			if begin == nil {
				return true
			}
			commands++
			for i, verb := range regexp.MustCompile(`%[a-z]`).FindAllStringIndex(strings.ReplaceAll(format, "%%", "  "), -1) {
				arg := types.ExprString(call.Args[2+i])
				if verb[0] > begin[0] && format[verb[0]:verb[1]] != "%d" && !strings.HasPrefix(arg, "shell.") && !slices.Contains(plain, arg) {
					t.Errorf("%s:%d: the hint's command has %s unquoted: use shell.Quote or shell.Operand", f.path, f.lines(call.Pos()), arg)
				}
			}
			return true
		})
	}
	if commands < 20 {
		t.Errorf("%d hints have a command: the test does not find them", commands)
	}
}
