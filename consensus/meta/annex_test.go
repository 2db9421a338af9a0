package meta_test

import (
	"testing"

	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
)

func put(key string, version uint64, value string) annex.Put {
	return annex.Put{Key: key, Version: version, Value: value}
}

func annexState(t testing.TB) *meta.State {
	return made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: meta.LevelAnnex}, put("a/1", 0, "one"), put("b/1", 0, "two"))
}

func TestAnnex_OnlyTheLatestVersionIsReplaced(t *testing.T) {
	s := reopen(t, annexState(t))
	apply(t, s, put("a/1", 0, "again"), meta.CodeStale)
	made(t, s, put("a/1", 1, ""), put("a/1", 0, "anew"))
	apply(t, s, put("a/1", 1, "late"), meta.CodeStale)
	if got := s.Annex().Unordered("a/"); len(got) != 1 || got[0].Value != "anew" {
		t.Errorf("got %v", got)
	}
}
