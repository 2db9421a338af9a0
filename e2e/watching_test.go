package e2e_test

import (
	"archive/zip"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// askAPI returns the answer of a site's API, with its status code at the end.
func askAPI(t *testing.T, s *e2e.Sites, site, path string) string {
	t.Helper()
	return tool(t, "curl", "-sS", "-w", "%{http_code}", "--unix-socket", filepath.Join(s.Folder(site), "api.sock"), "http://host"+path)
}

func wantDocumentedMetrics(t *testing.T, metrics string) {
	t.Helper()
	for _, file := range []string{"alerts.yml", "dashboard.json"} {
		text, err := os.ReadFile(filepath.Join("..", "docs", file))
		check(t, err)
		names := regexp.MustCompile(`scstore_\w+`).FindAllString(string(text), -1)
		if len(names) == 0 {
			t.Errorf("%s names no metric", file)
		}
		for _, name := range names {
			if !strings.Contains(metrics, "\n"+name+" ") && !strings.Contains(metrics, "\n"+name+"{") {
				t.Errorf("%s has %s, and the host has not", file, name)
			}
		}
	}
}

func wantBundleWithout(t *testing.T, s *e2e.Sites, secrets ...string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "support.zip")
	if out := at(t, s, "a", "--json", "support", file); !strings.Contains(out, `"missing": []`) {
		t.Errorf("support: %s", out)
	}
	bundle, err := zip.OpenReader(file)
	check(t, err)
	defer func() { check(t, bundle.Close()) }()
	var all strings.Builder
	for _, f := range bundle.File {
		text, err := fs.ReadFile(bundle, f.Name)
		check(t, err)
		all.WriteString(string(text))
	}
	for _, secret := range secrets {
		if strings.Contains(all.String(), secret) {
			t.Errorf("the bundle has %q", secret)
		}
	}
	if !strings.Contains(all.String(), "level=DEBUG") {
		t.Error("the bundle lacks the log")
	}
	if !strings.Contains(all.String(), "machine web1 was") || !strings.Contains(all.String(), "goroutine profile") {
		t.Error("the bundle lacks events or goroutines")
	}
}

//test:slow
func TestWatching_ShowsAMachineAndThenLostSites(t *testing.T) {
	t.Parallel()
	s := startSites(t, 10*time.Millisecond, 0)
	userData := filepath.Join(t.TempDir(), "user-data")
	check(t, os.WriteFile(userData, []byte("#cloud-config\npassword: open-sesame\n"), 0o600))
	startReachable(t, s, "--user-data", userData)
	g := guard(t, s, "disk", "--mode", "sync", "--lease", "3s", "--degrade-after", "1s")
	ended := g.load(t, s.Host("a").URL("disk"))
	testkit.Eventually(t, "top shows the VM and the busy volume", func() bool {
		var top struct {
			VMs     []struct{ Usage api.VMUsage }
			Volumes []struct {
				Volume string
				Rate   float64 `json:"written_bytes_per_second"`
			}
		}
		check(t, json.Unmarshal([]byte(at(t, s, "a", "--json", "top", "--once", "--sort", "written")), &top))
		return top.VMs[0].Usage.MemoryBytes > 0 && top.Volumes[0].Volume == "disk" && top.Volumes[0].Rate > 0
	})
	testkit.Eventually(t, "the host is ready, and has compared clocks", func() bool {
		return askAPI(t, s, "a", "/readyz") == "ok\n200" && strings.Contains(askAPI(t, s, "a", "/metrics"), "clock_skew_seconds{")
	})
	wantDocumentedMetrics(t, askAPI(t, s, "a", "/metrics"))
	wantBundleWithout(t, s, "open-sesame", "PRIVATE KEY", strings.TrimSpace(at(t, s, "a", "host", "token", "--site", "c")))

	for _, lost := range []struct{ site, metric string }{{"b", "degraded"}, {"c", "stalled"}} {
		check(t, s.Kill(lost.site))
		testkit.Eventually(t, "the volume is "+lost.metric, func() bool {
			return strings.Contains(askAPI(t, s, "a", "/metrics"), "scstore_volume_"+lost.metric+`{volume="disk"} 1`)
		})
	}
	testkit.Eventually(t, "the host is alive and not ready, and status says first what to do", func() bool {
		return askAPI(t, s, "a", "/healthz") == "ok\n200" && askAPI(t, s, "a", "/readyz") == "not ready\n503" &&
			regexp.MustCompile(`^problem +no quorum.*\nwhat to do +start the hosts`).MatchString(at(t, s, "a", "status"))
	})
	check(t, s.Kill("a"))
	ended()
}
