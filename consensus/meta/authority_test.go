package meta_test

import (
	"testing"

	"scstore/consensus/meta"
)

func TestReplaceAuthority_IsDecidedOnceForEachGeneration(t *testing.T) {
	used, unused := meta.TokenHash{1}, meta.TokenHash{2}
	s := made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: meta.LevelAuthority}, meta.SetSite{Name: siteA},
		meta.SetCluster{ID: meta.ClusterID{1}, Incarnation: 1}, meta.AddHost{Disk: diskA, Name: "a", Site: siteA},
		meta.AddToken{Hash: used, Site: siteA, LeaseMs: 1000}, meta.AddToken{Hash: unused, Site: siteA, LeaseMs: 1000},
		meta.UseToken{Hash: used, Disk: diskA}, meta.ReplaceAuthority{Certificate: "first"})
	want := meta.Authority{Generation: 1, Certificate: "first", DecidedAt: s.Applied(), Pending: true}
	if tokens := s.Tokens(); len(tokens) != 1 || tokens[0].Hash != used {
		t.Errorf("the tokens are %v, want only the one with which a host is joining", tokens)
	}
	if got := s.Apply(meta.Command{Op: meta.ReplaceAuthority{Certificate: "a rival"}}).Code; got != meta.CodeStale {
		t.Errorf("a second successor of one generation: %v", got)
	}
	made(t, s, meta.ReplaceAuthority{Certificate: "first"}, meta.SettleAuthority{Generation: 0})
	if got := reopen(t, s).Authority(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if made(t, s, meta.SettleAuthority{Generation: 1}).Authority().Pending {
		t.Error("a settled replacement is pending")
	}
	meta.Reincarnate(made(t, s, meta.ReplaceAuthority{After: 1, Certificate: "second"}), diskA)
	if got := reopen(t, s).Authority(); got.Certificate != "" || got.Pending {
		t.Errorf("after a recovery, hosts wait for an authority whose key may be lost: %+v", got)
	}
}
