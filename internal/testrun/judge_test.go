package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// faulty is a module whose tests fail in different ways.
var faulty = fstest.MapFS{
	"go.mod": {Data: []byte("module scstore\ngo 1.27\n")},
	"a/a_test.go": {Data: []byte(`package a
import ("testing"; "testing/synctest")
func bubble(t *testing.T) { synctest.Test(t, func(*testing.T) {}) }
func TestGood(t *testing.T) { bubble(t) }
func TestBad(t *testing.T) {
	t.Run("it's (1)", func(t *testing.T) {
		t.Log("noise")
		t.Error("first")
		t.Error("second")
	})
}
//test:slow
func TestSkips(t *testing.T) { t.SkipNow() }
`)},
	"broken/b_test.go": {Data: []byte("package b\nimport \"testing\"\nfunc TestB(*testing.T) { missing() }")},
	"exits/e_test.go":  {Data: []byte("package e\nimport \"testing\"\nfunc TestMain(*testing.M) {}\nfunc TestNever(*testing.T) {}")},
	"panics/p_test.go": {Data: []byte(`package p
import "testing"
func TestWaits(t *testing.T) { t.Parallel() }
func TestPanics(*testing.T) { go panic("boom"); select {} }
func TestLater(*testing.T) {}
`)},
}

func TestJudge_NamesEachFailureAndHowToRepeatIt(t *testing.T) {
	t.Chdir(t.TempDir())
	check(t, os.CopyFS(".", faulty))
	all, err := findTests(plain, "./...")
	check(t, err)
	if want := []test{{id: id{"a", "TestGood"}, virtual: true}, {id: id{"a", "TestBad"}}, {id: id{"a", "TestSkips"}, slow: true}}; !slices.Equal(all[:3], want) {
		t.Errorf("found %+v, want %+v", all[:3], want)
	}
	c := call{part{tags: plain, quick: true}, 1}
	wanted, packages, skip := selection(all, every)
	log, _ := exec.Command("env", slices.Concat(c.command(), []string{"-json", "-p=1", "-skip=" + skip}, packages)...).Output() // it fails
	r, err := judge(bytes.NewReader(log), wanted, faulty)
	check(t, err)
	want := []failure{
		{id: id{"a", "TestBad/it's_(1)"}, firstError: "a_test.go:8: first"},
		{id: id{"a", "TestSkips"}, firstError: "skipped, which is not allowed"},
		{id: id{"broken", ""}, firstError: "broken/b_test.go:3:26: undefined: missing"},
		{id: id{"panics", "TestPanics"}, firstError: "panic: boom"},
		{id: id{"exits", "TestNever"}, firstError: "it did not run"},
	}
	if r.passed != 1 || !slices.Equal(r.failures, want) {
		t.Errorf("%d passed, failures:\n%+v, want\n%+v", r.passed, r.failures, want)
	}
	if summarize(io.Discard, []result{r}) || summarize(io.Discard, nil) || !summarize(io.Discard, []result{{passed: 1}}) {
		t.Error("want success only with tests, and without failures")
	}
	if out, err := exec.Command("sh", "-c", c.repeat(want[0].id)).Output(); err == nil || !strings.Contains(string(out), want[0].firstError) {
		t.Errorf("%s: %v\n%s", c.repeat(want[0].id), err, out)
	}
}
