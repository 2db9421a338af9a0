package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// TestAlone_BecomesTwoSitesThenThree starts with a host that no other one can reach, and its data.
// Other sites join it. The data follow, are moved there, and are the same everywhere.
func TestAlone_BecomesTwoSitesThenThree(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	file := filepath.Join(root, "disk.raw")
	diskFile(t, file, 64*mib)
	first := filepath.Join(root, "first")
	a := serve(t, first)
	run(t, a, "volume", "create", "prod/data", "--size", "64M")
	tool(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", file, a.URL("prod/data"))
	run(t, a, "volume", "snapshot", "prod/data@before")
	check(t, a.Stop())

	a = serve(t, first, "--listen", ownAddress())
	owner := a
	for _, site := range []string{"b", "c"} {
		token := filepath.Join(root, site+".token")
		check(t, os.WriteFile(token, []byte(run(t, a, "host", "token", "--site", site)), 0o600))
		next := serve(t, filepath.Join(root, site), "--site", site, "--listen", ownAddress(), "--join", "@"+token)
		run(t, next, "status", "--wait")
		run(t, owner, "volume", "move", "prod/data", "--to", site)
		for what, s := range map[string]*e2e.Server{"the new owner": next, "the old one": owner} {
			for _, export := range []string{"prod/data", "prod/data@before"} {
				if out, err := toolError(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.URL(export)); err != nil {
					t.Errorf("site %s: %s shows something else as %s: %v\n%s", site, what, export, err, out)
				}
			}
		}
		owner = next
	}
	ownerC := regexp.MustCompile(`(?m)^owner +c/`)
	testkit.Eventually(t, "the first host knows where the volume is", func() bool {
		return ownerC.MatchString(run(t, a, "volume", "info", "prod/data"))
	})
}
