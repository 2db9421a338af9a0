package protection

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control/policy"
)

func TestDefaults_TheNearestFolderCounts(t *testing.T) {
	all := policy.Tree[Policy]{}.With(policy.Folder("prod/"), Policy{Copies: 2}).With(policy.Folder("prod/db/"), Policy{Copies: 3})
	for path, want := range map[string]uint8{"web": 0, "prod": 0, "production/web": 0, "prod/web": 2, "prod/db": 2, "prod/db/main": 3, "prod/db/a/b/c": 3, "prod/dbs/x": 2} {
		if _, p, ok := defaultFor(all, path); p.Copies != want || ok != (want > 0) {
			t.Errorf("%s has %+v, %v; want %d copies", path, p, ok, want)
		}
	}
	all = all.With(policy.Folder("/"), Policy{Copies: 1})
	if _, p, _ := defaultFor(all, "production/web"); p.Copies != 1 {
		t.Errorf("with a default for the cluster: %+v", p)
	}
}

// sitesOf returns sites from words. A minus marks one that is silent, and two mark one that is gone.
func sitesOf(words string) (list []site) {
	for word := range strings.FieldsSeq(words) {
		list = append(list, site{name: meta.SiteID(word[:1]), answers: !strings.HasSuffix(word, "-"), gone: strings.HasSuffix(word, "--"), stable: true})
	}
	return list
}

func TestChoice_KeepsCopiesWhereTheyAre(t *testing.T) {
	for _, c := range []struct {
		sites, has, want string
		copies           uint8
	}{
		{"a", "", "[a]", 2}, {"a b", "a", "[b]", 2}, {"a b- c", "", "[c]", 2}, {"a b c", "b", "[b]", 2}, {"a b- c", "b", "[b]", 2},
		{"a b-- c", "b", "[c]", 2}, {"a b-- c-", "b", "[b]", 2}, {"a c", "b", "[c]", 2}, {"a b c", "a b", "[a b]", 2}, {"a b c", "b", "[b c]", 5}, {"a b c", "b", "[]", 1},
	} {
		policy, now := Policy{Copies: c.copies, Mode: meta.ModeAsync, Failover: meta.FailoverManual}, placed{Mode: meta.ModeAsync}
		for name := range strings.FieldsSeq(c.has) {
			now.Sites = append(now.Sites, meta.SiteID(name))
		}
		if got := (choice{home: "a", now: now, sites: sitesOf(c.sites)}).resolve(policy, false); fmt.Sprint(got.Sites) != c.want {
			t.Errorf("%+v: got %v", c, got.Sites)
		}
	}
}

// Each case has the numbers of hosts at the sites a, b and c, and of the copies that they get. The owner is at a.
func TestChoice_MeetsANumberOfCopiesOnHosts(t *testing.T) {
	for _, c := range []struct {
		hosts []int
		req   api.Placement
		want  string
	}{
		{[]int{5}, api.Placement{CopyCount: 3}, "[3]"},
		{[]int{2}, api.Placement{CopyCount: 3}, "[2]"},
		{[]int{3, 1}, api.Placement{CopyCount: 3}, "[2 1]"},
		{[]int{1, 3}, api.Placement{CopyCount: 3}, "[1 2]"},
		{[]int{3, 3}, api.Placement{CopyCount: 4}, "[2 2]"},
		{[]int{3, 3, 3}, api.Placement{CopyCount: 3}, "[1 1 1]"},
		{[]int{5, 2}, api.Placement{LocalCopies: 3}, "[3 0]"},
		{[]int{5, 2}, api.Placement{LocalCopies: 3, CopyCount: 4}, "[3 1]"},
		{[]int{5, 2}, api.Placement{LocalCopies: 3, Sites: []string{"b"}}, "[3 1]"},
	} {
		policy, err := ParsePolicy(c.req, []meta.Site{{Name: "a"}, {Name: "b"}})
		if err != nil {
			t.Fatal(err)
		}
		choosing := choice{id: scstore.VolumeID{1}, home: "a", sites: sitesOf("a b c")[:len(c.hosts)], countsHosts: true}
		for i, n := range c.hosts {
			choosing.sites[i].hosts = n
		}
		choosing.now = choosing.resolve(policy, false)
		var got []int
		for _, s := range choosing.sites {
			got = append(got, choosing.now.CopiesAt(s.name, "a"))
		}
		if got[0]++; fmt.Sprint(got) != c.want {
			t.Errorf("%+v on %v hosts: got %v, want %s", c.req, c.hosts, got, c.want)
		}
		again := choosing.resolve(policy, false)
		if err := (meta.Command{Op: again.op(choosing.id).Entry()}).Validate(); err != nil || !again.equal(choosing.now) {
			t.Errorf("%+v, then %+v: %v", choosing.now, again, err)
		}
	}
}

func TestParsePolicy_RefusesLocalCopiesThatContradictTheRest(t *testing.T) {
	for want, req := range map[string]api.Placement{
		"-1 local copies":           {LocalCopies: -1},
		"100 local copies":          {LocalCopies: 100},
		"but 3 local ones":          {LocalCopies: 3, CopyCount: 2},
		"and there are none":        {LocalCopies: 2, Mode: "async"},
		"but no loss is allowed":    {LocalCopies: 1, Sites: []string{"b"}, Failover: "auto"},
		"sync mode or local copies": {LocalCopies: 1, Sites: []string{"b"}, DegradeAfterMs: 5000},
	} {
		_, err := ParsePolicy(req, []meta.Site{{Name: "b"}})
		if !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", req, err, want)
		}
	}
}

// The steward would change a placement for ever if a choice did not accept its own result.
func TestChoice_IsValidAndSettlesAtOnce(t *testing.T) {
	rng, used := rand.New(rand.NewPCG(1, 55)), map[meta.SiteID]int{}
	for range 2000 {
		c := choice{id: scstore.VolumeID{1, byte(rng.Uint32()), byte(rng.Uint32())}, home: "a", sites: sitesOf("a b c d e")[:1+rng.IntN(5)]}
		for i := range c.sites {
			c.sites[i].answers, c.sites[i].rtt = rng.IntN(4) > 0, time.Duration(rng.IntN(20))*time.Millisecond
			c.sites[i].gone = !c.sites[i].answers && rng.IntN(2) == 0
		}
		policy := Policy{Copies: uint8(2 + rng.IntN(3)), Mode: meta.ModeAsync, Failover: meta.FailoverManual}
		c.now = c.resolve(policy, true)
		if err := (meta.Command{Op: c.now.op(c.id)}).Validate(); err != nil || !c.resolve(policy, true).equal(c.now) {
			t.Fatalf("%+v, then %+v: %v", c, c.resolve(policy, true), err)
		}
		if want := max(min(int(policy.Copies), len(c.sites))-1, 1); len(c.now.Sites) != want {
			t.Fatalf("%+v for %d copies", c, policy.Copies)
		}
		used[c.now.Sites[0]]++
	}
	if len(used) != 5 {
		t.Errorf("the first sites: %v", used)
	}
}

func FuzzDecodePolicy(f *testing.F) {
	known := []meta.Site{{Name: "a"}, {Name: "b"}}
	for _, req := range []api.Placement{
		{CopyCount: 1}, {CopyCount: 3, Mode: "sync", Failover: "auto"}, {Sites: []string{"b", "a"}, Failover: "auto", MaxLossMs: 5000},
		{LocalCopies: 3}, {LocalCopies: 2, CopyCount: 3}, {LocalCopies: 3, Sites: []string{"b"}, Failover: "auto"},
	} {
		p, err := ParsePolicy(req, known)
		if again, ok := decodePolicy(p.encode()); err != nil || !ok || !reflect.DeepEqual(again, p) {
			f.Fatalf("%+v is stored as %s: %v", req, p.encode(), err)
		}
		f.Add(p.encode())
	}
	f.Add(`{"copies":2,"mode":9,"failover":1}`)
	f.Fuzz(func(t *testing.T, text string) {
		p, ok := decodePolicy(text)
		if !ok {
			return
		}
		next := choice{home: "a", sites: sitesOf("a b")}.resolve(p, true)
		err := meta.Command{Op: next.op(scstore.VolumeID{1}).Entry()}.Validate()
		if err != nil || !slices.Contains(modes, p.Describe().Mode) {
			t.Errorf("%s gives %+v: %v", text, next, err)
		}
	})
}
