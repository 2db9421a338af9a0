package main

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Only tests that need a build tag of make soak may be left to it.
func TestParts_EveryTestBelongsToATarget(t *testing.T) {
	t.Chdir("../..")
	built := map[string][]test{}
	targets := map[id][]string{}
	for _, p := range parts {
		tags := p.buildTags()
		if built[tags] == nil {
			var err error
			built[tags], err = findTests(tags, "./...")
			check(t, err)
		}
		wanted, _, _ := selection(built[tags], p.has)
		if len(wanted) == 0 {
			t.Errorf("part %s has no tests", p.name)
		}
		for _, each := range wanted {
			targets[each] = slices.Concat(targets[each], p.targets, []string{p.name})
		}
	}
	for _, each := range built[plain] {
		if in := targets[each.id]; !slices.Contains(in, "test-all") || slices.Contains(in, "test") == each.slow {
			t.Errorf("%+v is in %v; want test-all, and test unless it is slow", each, in)
		}
	}
	for _, each := range built[checked+",race"] {
		if !endToEnd(each) && !slices.Contains(targets[each.id], "race") {
			t.Errorf("%v is not in make race", each.id)
		}
	}
	check(t, filepath.WalkDir(".", func(name string, _ fs.DirEntry, err error) error {
		if name == "build" {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		tests, err := parseTests(filepath.Dir(name), filepath.Base(name))
		for _, each := range tests {
			if len(targets[each.id]) == 0 {
				t.Errorf("%s: no target runs %s", name, each.name)
			}
		}
		return err
	}))
}

func TestSelection_SkipsNoNameThatAnotherPackageNeeds(t *testing.T) {
	_, packages, skip := selection([]test{
		{id: id{"a", "TestSame"}}, {id: id{"b", "TestSame"}, slow: true}, {id: id{"b", "TestLong"}, slow: true},
		{id: id{"b", "TestQuick"}}, {id: id{"c", "TestElse"}, slow: true},
	}, except(every, slow))
	if !slices.Equal(packages, []string{"./a", "./b"}) || skip != "^(TestLong)$" {
		t.Errorf("packages %v, skip %s", packages, skip)
	}
}

func TestChoose_RefusesAnUnknownPart(t *testing.T) {
	if _, err := choose([]string{"store", "stoer"}); err == nil || !strings.Contains(err.Error(), "e2e-vms") {
		t.Errorf("got %v, want an error that lists the parts", err)
	}
}
