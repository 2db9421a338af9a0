package voters

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"scstore/consensus/meta"
)

// A host is named for its site. Its marks: * votes, - silent, > leaving, ? joining, $ spot, w witness.
func TestChooseVoters(t *testing.T) {
	for hosts, want := range map[string]string{
		"a1*":                            "a1",
		"a1* a2":                         "a1",
		"a1* b1":                         "a1",
		"b1* a1":                         "a1",
		"a1 a2*":                         "a2",
		"a1*- b1*":                       "b1",
		"a1*> c1*w b1*":                  "b1",
		"a1* a2 a3":                      "a1 a2 a3",
		"a1* a2 a3?":                     "a1",
		"a1* a2 a3$":                     "a1",
		"a1* a2 a3-":                     "a1",
		"a1* a2 a3- a4":                  "a1 a2 a4",
		"a1* a2* a3*- a4":                "a1 a2 a3",
		"a1* b1 b2":                      "a1 b1 b2",
		"a1* b1* b2* a2":                 "a1 a2 b1",
		"a1* a2* a3* b1":                 "a1 a2 b1",
		"a1* a2*- a3* b1":                "a1 a3 b1",
		"a1*> b1* a2* b2 a3":             "a2 a3 b1",
		"a1*> b1* a2* b2":                "a2 b1 b2",
		"b1* c1* c2* b2":                 "b1 c1 c2",
		"a1* a2* b1* b2 c1 c2":           "a1 b1 c1",
		"a1* b1* c1*> a2 c2":             "a1 b1 c2",
		"a1* b1 c1 d1":                   "a1 b1 c1",
		"a1 b1* c1* d1*":                 "b1 c1 d1",
		"a1* b1* c1* d1 e1":              "a1 b1 c1 d1 e1",
		"a1* b1 c1 d1 e1 f1 g1 h1 i1 a2": "a1 b1 c1 d1 e1 f1 g1",
		"a1* a2* a3* a4 a5":              "a1 a2 a3 a4 a5",
		"a1* a2* a3* a4 a5-":             "a1 a2 a3",
		"a1* a2* a3* a4*- a5*- a6":       "a1 a2 a3 a4 a5",
		"a1* a2* a3 b1* b2":              "a1 a2 a3 b1 b2",
		"a1* a2* b1* b2 b3":              "a1 a2 b1",
		"a1* a2 a3 b1* c1*w":             "a1 b1 c1",
		"a1*> a2* a3*":                   "a2",
		"a1*> b1":                        "b1",
		"a1*> b1-":                       "",
		"a1*> b1$":                       "",
	} {
		var list []candidate
		for name := range strings.FieldsSeq(hosts) {
			has := func(mark string) bool { return strings.Contains(name[2:], mark) }
			h := meta.Host{Disk: meta.HostID(name[:2]), Site: meta.SiteID(name[:1]), State: meta.HostActive}
			h.Spot, h.Witness = has("$"), has("w")
			if has("?") {
				h.State = meta.HostJoining
			}
			if has(">") {
				h.Mark.Kind = meta.MarkLeaving
			}
			list = append(list, candidate{Host: h, votes: has("*"), silent: has("-")})
		}
		got := choose(list, "a")
		if fmt.Sprint(got) != "["+want+"]" {
			t.Errorf("%s: got %v, want [%s]", hosts, got, want)
		}
		for i := range list {
			list[i].votes = slices.Contains(got, list[i].Disk)
		}
		if again := choose(list, "a"); !slices.Equal(again, got) {
			t.Errorf("%s: %v once they vote, %v before", hosts, again, got)
		}
	}
}
