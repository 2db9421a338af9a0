package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"scstore/internal/base/shell"
)

// logFolder has the whole output of each part's last run, as events of go test -json.
const logFolder = "build/test"

// runner runs parts.
type runner struct {
	patterns []string
	seed     uint64 // 0: the default of each part
	fresh    uint64 // the default of parts that are not quick
}

func (r runner) run(p part) result {
	c := call{p, cmp.Or(r.seed, r.fresh)}
	if p.quick {
		c.seed = cmp.Or(r.seed, 1)
	}
	fmt.Printf("\n== %s, seed %d\n", p.name, c.seed)
	start := time.Now()
	res, err := c.run(r.patterns)
	if err != nil && len(res.failures) == 0 {
		res.failures = []failure{{firstError: err.Error(), repeat: fmt.Sprintf("make test-all PARTS=%s SEED=%d", p.name, c.seed)}}
	}
	res.part, res.took = p.name, time.Since(start)
	return res
}

// call is a part with its seed.
type call struct {
	part
	seed uint64
}

func (c call) run(patterns []string) (result, error) {
	all, err := findTests(c.buildTags(), patterns...)
	if err != nil {
		return result{}, err
	}
	wanted, packages, skip := selection(all, c.has)
	if len(wanted) == 0 {
		return result{}, nil
	}
	if err := execute(nil, append([]string{"scripts/install-tools"}, c.tools...)...); err != nil {
		return result{}, err
	}
	if c.fuzz { // built as the other parts: coverage would take longer than the fuzzing
		if err := execute([]string{"BUILDFLAGS=-tags=" + c.tags}, append([]string{"scripts/fuzz", "1s"}, packages...)...); err != nil {
			return result{}, err
		}
		return result{passed: len(wanted)}, nil
	}
	return c.goTest(wanted, append([]string{"-skip=" + skip}, packages...))
}

// selection returns the tests of a set, and how go test selects them. Its -skip applies to all packages, so it has no
// name that is wanted in one of them.
func selection(all []test, has func(test) bool) (wanted []id, packages []string, skip string) {
	names := map[string]bool{}
	for _, t := range all {
		if has(t) {
			wanted, packages, names[t.name] = append(wanted, t.id), append(packages, "./"+t.folder), true
		}
	}
	packages = slices.Compact(packages)
	var others []string
	for _, t := range all {
		if !names[t.name] && slices.Contains(packages, "./"+t.folder) {
			others = append(others, t.name)
		}
	}
	return wanted, packages, "^(" + strings.Join(others, "|") + ")$"
}

func (c call) goTest(wanted []id, args []string) (result, error) {
	name := filepath.Join(logFolder, c.name+".json")
	if err := errors.Join(os.MkdirAll(logFolder, 0o755), os.RemoveAll(name)); err != nil {
		return result{}, err
	}
	gotestsum := []string{
		"go", "tool", "-modfile=internal/tools/go.mod", "gotestsum", "--format=pkgname", "--jsonfile=" + name, "--raw-command", "--", "env",
	}
	// The compiler and the linker are faster if they collect garbage less often. The tests keep the usual pace, except where their results
	// are cached: go test does not cache those of a test that it starts through another program.
	flags := []string{"-json"}
	if !c.cached {
		flags = append(flags, "-exec=env -u GOGC")
	}
	failed := execute([]string{"GOGC=400"}, slices.Concat(gotestsum, c.command(), flags, args)...)
	log, err := os.Open(name)
	if err != nil {
		return result{}, cmp.Or(failed, err)
	}
	defer log.Close()
	res, err := judge(log, wanted, os.DirFS("."))
	for i, f := range res.failures {
		res.failures[i].repeat = c.repeat(f.id)
	}
	return res, cmp.Or(err, failed)
}

// command returns the environment and the command of go test, without packages. Vet is left to make lint.
func (c call) command() []string {
	cgo, flags := "0", []string{"-trimpath", "-vet=off", "-timeout=30m", "-tags=" + c.tags}
	if !c.cached {
		flags = append(flags, "-count=1")
	}
	if c.race {
		cgo, flags = "1", append(flags, "-race")
	}
	if c.quick {
		flags = append(flags, "-short")
	} else {
		flags = append(flags, fmt.Sprint("-shuffle=", c.seed))
	}
	return slices.Concat([]string{"CGO_ENABLED=" + cgo, fmt.Sprint("SCSTORE_SEED=", c.seed), fmt.Sprint("RAPID_SEED=", c.seed), "go", "test"}, flags, c.flags)
}

// repeat returns the command that runs one test again, or the part's tests of one package.
func (c call) repeat(t id) string {
	if t.name == "" {
		return fmt.Sprintf("make test-all PARTS=%s SEED=%d PKGS=./%s", c.name, c.seed, t.folder)
	}
	run := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.name), "/", "$/^") + "$"
	return strings.Join(append(c.command(), "./"+t.folder, "-run", shell.Quote(run)), " ")
}

// execute runs a program without standard input.
func execute(env []string, argv ...string) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run %s: %w", argv[0], err)
	}
	return nil
}
