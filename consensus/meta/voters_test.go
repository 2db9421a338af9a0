package meta_test

import (
	"fmt"
	"testing"

	"scstore/consensus/meta"
)

func TestRenewReplica_HappensOnceAndKeepsTheFirstSite(t *testing.T) {
	s := made(t, meta.NewGroup(meta.GroupNamespace), meta.SetSite{Name: siteA}, meta.SetSite{Name: siteB},
		meta.AddHost{Disk: diskA, Name: "a1", Site: siteA}, meta.AddHost{Disk: diskB, Name: "b1", Site: siteB},
		meta.AllocReplica{Group: meta.GroupNamespace, Disk: diskA}, meta.AllocReplica{Group: meta.GroupNamespace, Disk: diskB})
	renew := meta.RenewReplica{Group: meta.GroupNamespace, Disk: diskA, Old: 1}
	apply(t, s, renew, meta.CodeWrongGroup)
	made(t, s, meta.SetLevel{Level: meta.LevelVoters}, renew, renew)
	apply(t, s, meta.RenewReplica{Group: meta.FirstVolumes, Disk: diskA, Old: 1}, meta.CodeNoHost)
	read, err := meta.ParseState(s.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	if got := read.Members(meta.GroupNamespace); got[0] != (meta.Member{Disk: diskA, Replica: 3}) || read.FirstSite() != siteA {
		t.Errorf("members %v, first site %q", got, read.FirstSite())
	}
}

func TestAllocReplica_TheLimitFollowsTheLevel(t *testing.T) {
	s := made(t, meta.NewGroup(meta.GroupNamespace), meta.SetSite{Name: siteA})
	for n := range 257 {
		d := meta.DiskID(fmt.Sprint("disk-", n))
		made(t, s, meta.AddHost{Disk: d, Name: string(d), Site: siteA})
		alloc := meta.AllocReplica{Group: meta.GroupNamespace, Disk: d}
		if n == 64 || n == 256 {
			apply(t, s, alloc, meta.CodeLimit)
			made(t, s, meta.SetLevel{Level: meta.LevelVoters})
		}
		if n < 256 {
			made(t, s, alloc)
		}
	}
	if read, err := meta.ParseState(s.AppendTo(nil)); err != nil || len(read.Members(meta.GroupNamespace)) != 256 {
		t.Errorf("read: %v", err)
	}
}
