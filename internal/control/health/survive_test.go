package health

import (
	"strings"
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/cluster"
)

func TestSurvival_CountsTheVotersThatAnswer(t *testing.T) {
	for _, c := range []struct{ sites, down, survives, advice string }{
		{"a", "", "", "second site"},
		{"ab", "", "", "witness"},
		{"abc", "", "abc", ""},
		{"abc", "c", "c", "start host c"},
		{"abcd", "d", "d", "start host d"},
		{"abcde", "e", "abcde", ""},
	} {
		st := cluster.Status{Groups: []cluster.GroupStatus{{Majority: true}}}
		for name := range strings.SplitSeq(c.sites, "") {
			h := meta.Host{Disk: meta.DiskID(name), Name: name, Site: meta.SiteID(name), State: meta.HostActive}
			st.Hosts, st.Groups[0].Voters = append(st.Hosts, cluster.HostStatus{Host: h, Reachable: name != c.down}), append(st.Groups[0].Voters, h.Disk)
		}
		got := survival(st)
		if strings.Join(got.Sites, "") != c.survives || !strings.Contains(got.Advice, c.advice) || (got.Advice == "") != (c.advice == "") {
			t.Errorf("%+v: got %+v", c, got)
		}
		st.Groups[0].Majority = false
		if got := survival(st); len(got.Sites)+len(got.Hosts) > 0 {
			t.Errorf("%+v, without a quorum: got %+v", c, got)
		}
	}
}

func TestSurvival_NamesHostsAndSites(t *testing.T) {
	for _, c := range []struct{ hosts, voters, down, notHosts, notSites, advice string }{
		{"a1", "a1", "", "a1", "a", "three active hosts"},
		{"a1 b1", "a1", "", "a1", "a", "three active hosts"},
		{"a1 a2 a3", "a1 a2 a3", "", "", "a", ""},
		{"a1 a2 b1 b2", "a1 a2 b1", "", "", "a", ""},
		{"a1 a2 b1 b2", "a1 a2 b1", "b2", "", "a", ""},
		{"a1 a2 b1 b2", "a1 a2 b1", "a2", "a1 b1", "a b", "start host a2"},
	} {
		st := cluster.Status{Groups: []cluster.GroupStatus{{Majority: true}}}
		for name := range strings.FieldsSeq(c.hosts) {
			h := meta.Host{Disk: meta.DiskID(name), Name: name, Site: meta.SiteID(name[:1]), State: meta.HostActive}
			st.Hosts = append(st.Hosts, cluster.HostStatus{Host: h, Reachable: name != c.down})
			if strings.Contains(c.voters, name) {
				st.Groups[0].Voters = append(st.Groups[0].Voters, h.Disk)
			}
		}
		got := survival(st)
		if strings.Join(got.NotHosts, " ") != c.notHosts || strings.Join(got.Not, " ") != c.notSites || len(got.Hosts)+len(got.NotHosts) != len(st.Hosts) ||
			!strings.Contains(got.HostAdvice, c.advice) || (got.HostAdvice == "") != (c.advice == "") {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestSurvival_NamesADrain(t *testing.T) {
	st := cluster.Status{Groups: []cluster.GroupStatus{{Voters: []meta.DiskID{"a"}, Majority: true}}}
	for _, name := range []string{"a", "b", "c"} {
		h := meta.Host{Disk: meta.DiskID(name), Name: name, Site: meta.SiteID(name), State: meta.HostActive}
		st.Hosts = append(st.Hosts, cluster.HostStatus{Host: h, Reachable: true})
	}
	st.Hosts[2].Mark.Kind = meta.MarkLeaving
	if got := survival(st); !strings.Contains(got.Advice, "host c does not vote while it is drained") || got.HostAdvice != got.Advice {
		t.Errorf("got %+v", got)
	}
}
