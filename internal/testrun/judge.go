package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	ImportPath, FailedBuild       string // of the compiler's output, and of a package that refers to it
}

// failure is a test or a package that has not passed.
type failure struct {
	id
	firstError, repeat string
}

// outcome is the end of a test or a package, and its output.
type outcome struct {
	action string // pass, fail or skip; empty if it never ended
	output []string
}

// readEvents returns the outcomes, and their order.
func readEvents(log io.Reader) (order []id, outcomes map[id]*outcome, err error) {
	outcomes = map[id]*outcome{}
	builds := map[string][]string{}
	for events := json.NewDecoder(log); events.More(); {
		var e event
		if err := events.Decode(&e); err != nil {
			return nil, nil, fmt.Errorf("read the events of go test: %w", err)
		}
		if e.Package == "" {
			builds[e.ImportPath] = append(builds[e.ImportPath], e.Output)
			continue
		}
		t := id{folderOf(e.Package), e.Test}
		if outcomes[t] == nil {
			order, outcomes[t] = append(order, t), new(outcome)
		}
		switch o := outcomes[t]; e.Action {
		case "output":
			o.output = append(o.output, e.Output)
		case "pass", "fail", "skip":
			o.action, o.output = e.Action, slices.Concat(builds[e.FailedBuild], o.output)
		}
	}
	return order, outcomes, nil
}

// judge finds the failures in the events of go test. It names the innermost one: a subtest, and not also its test and
// its package. Tests that a panic or a time limit has cut off do not count beside their cause.
func judge(log io.Reader, wanted []id, source fs.FS) (r result, err error) {
	order, outcomes, err := readEvents(log)
	if err != nil {
		return r, err
	}
	for _, t := range slices.Backward(order) {
		switch o := outcomes[t]; {
		case o.action == "pass" && t.name != "":
			r.passed++
		case o.action == "pass", slices.ContainsFunc(r.failures, func(f failure) bool { return f.within(t) }):
		case o.action == "skip":
			r.failures = append(r.failures, failure{id: t, firstError: "skipped, which is not allowed"})
		case o.action == "fail", t.name == "", slices.ContainsFunc(o.output, crashLine.MatchString):
			top, _, _ := strings.Cut(t.name, "/") // a subtest's panic is in the output of its test
			text := firstError(slices.Concat(o.output, outcomes[id{t.folder, top}].output), t.folder, source)
			r.failures = append(r.failures, failure{id: t, firstError: text})
		}
	}
	slices.Reverse(r.failures)
	for _, t := range wanted {
		if pkg := outcomes[id{folder: t.folder}]; outcomes[t] == nil && (pkg == nil || pkg.action == "pass") {
			r.failures = append(r.failures, failure{id: t, firstError: "it did not run"})
		}
	}
	return r, nil
}

// within reports whether a test belongs to another one, or to a package.
func (t id) within(outer id) bool {
	return t.folder == outer.folder && (outer.name == "" || strings.HasPrefix(t.name, outer.name+"/"))
}

var (
	crashLine   = regexp.MustCompile(`^(panic: |fatal error: |WARNING: DATA RACE|goleak: |ThreadSanitizer)`)
	scriptLine  = regexp.MustCompile(`^FAIL: \S+:\d+: `)
	messageLine = regexp.MustCompile(`^(\S+\.go):(\d+):`)
	frameLine   = regexp.MustCompile(`^(=== |--- |# |FAIL|PASS|-test\.shuffle)`)
)

// firstError returns the line of a failed test's output that is most likely its first error. The output does not tell
// t.Error from t.Log, so the source does.
func firstError(output []string, folder string, source fs.FS) (other string) {
	for _, line := range output {
		line = strings.TrimSpace(line)
		at := messageLine.FindStringSubmatch(line)
		if crashLine.MatchString(line) || scriptLine.MatchString(line) || at != nil && reportsError(source, path.Join(folder, at[1]), at[2]) {
			return line
		}
		if !frameLine.MatchString(line) {
			other = cmp.Or(other, line)
		}
	}
	return cmp.Or(other, "it printed none")
}

// reportsError reports whether a line of a source file exists, and does more than log.
func reportsError(source fs.FS, file, number string) bool {
	text, err := fs.ReadFile(source, file)
	lines := strings.Split(string(text), "\n")
	n, _ := strconv.Atoi(number) // digits
	return err == nil && n >= 1 && n <= len(lines) && !strings.Contains(lines[n-1], ".Log")
}
