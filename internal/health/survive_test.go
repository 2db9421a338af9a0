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
		st := cluster.Status{Groups: make([]cluster.GroupStatus, 1)}
		for name := range strings.SplitSeq(c.sites, "") {
			h := meta.Host{Disk: meta.DiskID(name), Name: name, Site: meta.SiteID(name), State: meta.HostActive}
			st.Hosts, st.Groups[0].Voters = append(st.Hosts, cluster.HostStatus{Host: h, Reachable: name != c.down}), append(st.Groups[0].Voters, h.Disk)
		}
		got := survival(st)
		if strings.Join(got.Sites, "") != c.survives || !strings.Contains(got.Advice, c.advice) || (got.Advice == "") != (c.advice == "") {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
