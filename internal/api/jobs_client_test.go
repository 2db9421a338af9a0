package api

import "testing"

func TestJobAt_NamesTheJobOfAPath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string][2]string{
		"/v1/gc": {"gc", ""},
		"/v1/vms/" + pathSegment("p/web") + "/migrate":               {JobMigrate, "p/web"},
		"/v1/volumes/" + pathSegment("a?b") + "/rollback?force=true": {"rollback", "a?b"},
	} {
		if kind, about := jobAt(path); [2]string{kind, about} != want {
			t.Errorf("%s: job %q about %q, want %q", path, kind, about, want)
		}
	}
}
