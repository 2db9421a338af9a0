package policy_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/controltest"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// colours returns the store of a policy whose value is a text. The value "unknown" stands for one of a later release.
func colours(t *testing.T, c *controltest.Cluster, folders map[string]string) *policy.Store[string] {
	t.Helper()
	store := policy.NewStore(c.PolicyLog(), meta.TagHistory, func(text string) (string, bool) { return text, text != "unknown" })
	for name, colour := range folders {
		if err := store.Set(t.Context(), policy.Folder(name), colour); err != nil {
			t.Fatal(err)
		}
	}
	return store
}

func TestTree_AboveGoesFromTheNearestFolderToTheRoot(t *testing.T) {
	c := controltest.NewCluster(t, "a1")
	store := colours(t, c, map[string]string{
		"/": "root", "prod/": "red", "prod/db/": "green", "prod/db/new/": "unknown", "product/": "blue",
	})
	for name, want := range map[string][]string{
		"prod/db/new/v": {"green", "red", "root"},
		"prod/db/":      {"red", "root"},
		"prod/dbx":      {"red", "root"},
		"products/v":    {"root"},
		"":              nil,
	} {
		var got []string
		for _, colour := range store.Tree().Above(name) {
			got = append(got, colour)
		}
		if !slices.Equal(got, want) {
			t.Errorf("above %q: got %q, want %q", name, got, want)
		}
	}
}

func TestStore_APolicyFollowsItsFolderAndADryRunChangesNothing(t *testing.T) {
	c := controltest.NewCluster(t, "a1")
	store := colours(t, c, map[string]string{"prod/": "red"})
	store.Tree().With(policy.Folder("test/"), "green").Without(policy.Folder("prod/"))
	if got := fmt.Sprint(store.List()); got != "[{prod/ red}]" {
		t.Errorf("after a dry run: %s", got)
	}
	c.Rename("prod", "old/prod")
	if got := fmt.Sprint(store.List()); got != "[{old/prod/ red}]" {
		t.Errorf("after a rename: %s", got)
	}
}

func TestOrigins_NamesTheNearestFolderThatExplainsTheValue(t *testing.T) {
	c := controltest.NewCluster(t, "a1")
	c.CreateVolume("prod/db/v", "a1")
	store := colours(t, c, map[string]string{"/": "red", "prod/": "red"})
	f, _ := family.Finder{Log: c}.Of(c.Key("prod/db/v"))
	got := policy.Origins(store.Tree(), &f, func(tree policy.Tree[string]) string {
		for _, colour := range tree.Above(f.Name) {
			return colour
		}
		return ""
	})
	if !slices.Equal(got, []string{"prod/"}) {
		t.Errorf("got %q", got)
	}
}

func TestFindFolder_AcceptsAMissingFolderButNoVolumeOrOddName(t *testing.T) {
	c := controltest.NewCluster(t, "a1")
	c.CreateVolume("v", "a1")
	names := map[string]bool{"/": true, "new/deep/": true, "new": false, "v/": false, "a//b/": false, "../": false, "/a/": false}
	for name, valid := range names {
		if _, err := policy.FindFolder(c, name); (err == nil) != valid || err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", name, err)
		}
	}
}
