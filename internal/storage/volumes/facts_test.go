package volumes

import (
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// somewhere is three sites: ams with hosts a and b, fra with c, which has not joined yet,
// and lon with d, which was removed.
func somewhere() cluster.Hosts {
	m := cluster.Hosts{}
	for _, h := range []meta.Host{
		{Disk: "1", Name: "a", Site: "ams", State: meta.HostActive},
		{Disk: "2", Name: "b", Site: "ams", State: meta.HostActive},
		{Disk: "3", Name: "w", Site: "ams", State: meta.HostActive, Witness: true},
		{Disk: "4", Name: "c", Site: "fra", State: meta.HostJoining},
		{Disk: "5", Name: "d", Site: "lon", State: meta.HostRemoved},
	} {
		m[h.Disk] = h
	}
	return m
}

func TestReasons_SayWhyASiteMustStay(t *testing.T) {
	f := &facts{
		tenure: meta.Tenure{Holder: "1"},
		exposed: map[meta.SiteID][]meta.Exposure{
			"ams": {{Writer: true, Root: meta.Root{Kind: meta.RootHead}}},
			"fra": {{LastCopy: true, Root: meta.Root{Kind: meta.RootSnapshot, Name: "s1"}}, {LastCopy: true, Root: meta.Root{Kind: meta.RootHead}}},
			"lon": nil,
		},
	}
	w := &api.Where{Owner: "a", OnlyBytes: 5, Unknown: "nobody knows"}
	for site, want := range map[meta.SiteID]string{
		"ams": "host a owns the volume: move it first; host a has 5 bytes that no other host has; nobody knows",
		"fra": "it has the only complete copy of snapshot s1; it has the only complete copy of the newest epoch",
		"lon": "",
	} {
		if got := strings.Join(f.reasons(site, somewhere(), w, scstore.VolumeID{}, nil), "; "); got != want {
			t.Errorf("%s: got %q, want %q", site, got, want)
		}
	}
	f.old = "it may be old"
	if got := f.reasons("lon", somewhere(), w, scstore.VolumeID{}, nil); len(got) != 1 || got[0] != f.old {
		t.Errorf("of a state that may be old: %q", got)
	}
	f.old, f.forks = "", []meta.Fork{{Owner: "5", Waiting: true}, {Owner: "5"}, {Owner: "2", Waiting: true}}
	if got := f.reasons("lon", somewhere(), w, scstore.VolumeID{}, nil); len(got) != 1 || !strings.HasPrefix(got[0], "host d owned the volume") {
		t.Errorf("of a former owner that has not reported: %q", got)
	}
	f.forks = nil
	// Every kind of root has a reason.
	for kind := meta.RootHead; kind <= meta.RootMoment; kind++ {
		f.exposed["lon"] = []meta.Exposure{{LastCopy: true, Root: meta.Root{Kind: kind}}}
		if len(f.reasons("lon", somewhere(), w, scstore.VolumeID{}, nil)) != 1 {
			t.Errorf("%s: no reason", kind)
		}
	}
}

func TestFacts_SayWhatAHostHas(t *testing.T) {
	p := scstore.Position{Fence: 1, Epoch: 2}
	f := &facts{tenure: meta.Tenure{Holder: "1"}, head: p, replicas: []meta.Replica{
		{Disk: "2", Site: "ams", Complete: scstore.Position{Fence: 1, Epoch: 1}}, {Disk: "3", Site: "ams", Partial: p}, {Disk: "5", Site: "lon", Complete: p},
	}}
	for disk, want := range map[meta.HostID]string{"1": "owner", "2": "replica", "3": "partial", "4": "none"} {
		if got := f.here(disk); got != want {
			t.Errorf("disk %s: got %q, want %q", disk, got, want)
		}
	}
	list := f.copies(somewhere(), allAnswer)
	if len(list) != 4 || list[0].Host != "a" || !list[0].Owner || list[1].Current || list[2].Host != "d" || !list[2].Current {
		t.Errorf("got %+v", list)
	}
}

func allAnswer(meta.HostID) bool { return true }

func TestFacts_ACopyThatNothingUpdatesIsNotCurrentOnceTheOwnerWrites(t *testing.T) {
	p := scstore.Position{Fence: 1, Epoch: 2}
	f := &facts{tenure: meta.Tenure{Holder: "1"}, head: p, policy: meta.Placement{Mode: meta.ModeAsync, Sites: []meta.SiteID{"lon"}},
		replicas: []meta.Replica{{Disk: "1", Site: "ams", Complete: p}, {Disk: "2", Site: "ams", Complete: p}, {Disk: "5", Site: "lon", Complete: p}}}
	for _, same := range []bool{true, false} {
		w := &api.Where{Copies: f.copies(somewhere(), allAnswer)}
		f.markLeftovers(w, same)
		for _, c := range w.Copies {
			if left := !c.Owner && c.Site == "ams"; c.Leftover != left || c.Current != (same || !left) {
				t.Errorf("the owner wrote nothing: %v; got %+v", same, c)
			}
		}
	}
}

func TestFacts_ALazyCopyIsSaidToBeOne(t *testing.T) {
	p, old := scstore.Position{Fence: 1, Epoch: 2}, scstore.Position{Fence: 1, Epoch: 1}
	f := &facts{
		tenure: meta.Tenure{Holder: "1"}, head: p, policy: meta.Placement{Mode: meta.ModeLazy, Sites: []meta.SiteID{"ams", "lon"}},
		replicas: []meta.Replica{
			{Disk: "1", Site: "ams", Complete: p}, {Disk: "2", Site: "ams", Partial: p}, {Disk: "5", Site: "lon", Complete: old, Partial: p}, {Disk: "3", Site: "fra", Complete: p},
		},
	}
	for disk, want := range map[meta.HostID]string{"1": "owner", "2": "lazy", "3": "replica", "5": "lazy"} {
		if got := f.here(disk); got != want {
			t.Errorf("disk %s: got %q, want %q", disk, got, want)
		}
	}
	for _, c := range f.copies(somewhere(), allAnswer) {
		if lazy := c.Partial == p; c.Lazy != lazy || c.Current == lazy {
			t.Errorf("got %+v", c)
		}
	}
}
