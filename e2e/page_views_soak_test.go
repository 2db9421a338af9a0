//go:build soak

package e2e_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// lookAtAllViews checks and pictures each view once it has a text that only its loaded content has.
func (b *browser) lookAtAllViews(prefix string) {
	for _, view := range [][2]string{
		{"machines", "mail/db2"}, {"machines/shop%2Ffront", "highest bar"}, {"machines/shop%2Ffront/devices", "Unless a rule"}, {"machines/shop%2Ffront/charts", "Busy"},
		{"machines/mail%2Fdb2", "Not replicated"}, {"images", "echo"}, {"volumes", "If lost now"}, {"networks", "Ports"}, {"policies", "Retention"}, {"backups", "Latest"},
		{"trash", "Undelete"}, {"hosts", "MiB of"}, {"hosts/ams1", "Available"}, {"space", "By volume"}, {"scheduler", "Plan"}, {"accounts", "this login"},
		{"jobs", "Begun"}, {"events", "When"}, {"", "unprotected"},
	} {
		begun := time.Now()
		evaluate[bool](b, fmt.Sprintf("document.querySelector('main').replaceChildren(), location.hash = '#/%s', true", view[0]))
		b.sees("main", view[1])
		b.t.Logf("%s: /%s appears after %v", prefix, view[0], time.Since(begun).Round(100*time.Millisecond))
		b.look(prefix + "-" + strings.NewReplacer("/", "-", "%2F", "-").Replace(view[0]))
	}
}

func TestPage_AllViewsWithAThousandMachines(t *testing.T) {
	s := startPageSites(t)
	s.run("project", "create", "shop", "--machines", "20", "--memory", "8G")
	s.addUser(api.AddUser{Name: "bob", Project: "shop", Role: scstore.RoleOperator})
	s.run("placement", "set", "echo", "--replicas", "ams,fra,nyc")
	s.run("placement", "set", "shop/", "--copies", "2", "--mode", "sync", "--failover", "auto")
	s.run("placement", "set", "mail/", "--copies", "2")
	s.run("placement", "set", "test/", "--copies", "1")
	s.run("history", "set", "shop/", "--keep", "7d")
	s.run(append([]string{"vm", "create", "shop/front", "--image", "echo", "--size", "64M", "--memory", "256M", "--net", "default", "--restart", "anywhere"}, mustShell(t)...)...)
	s.run("vm", "start", "shop/front")
	guest := attachConsole(t, s.Folder("ams"), "shop/front")
	guest.expect("@ready")
	guest.do("(while sleep 1; do dd if=/dev/urandom of=/dev/vda bs=4k count=$((RANDOM / 512 + 1)) conv=fsync 2>/dev/null; done &)")
	s.fleet(29, 1)
	for _, name := range []string{"web1", "db4", "web7", "db10", "web13", "db16", "web19", "db22", "web25", "db28"} {
		s.run("vm", "set", "shop/"+name, "--restart", "anywhere")
	}
	s.run("volume", "rm", "data/disk0")
	s.run("backup", "target", "add", "vault", t.TempDir(), "--key-file", filepath.Join(t.TempDir(), "key"))
	s.run("backup", "set", "shop/", "--to", "vault", "--keep", "30d")
	s.run("vm", "snapshot", "shop/front@before-upgrade")
	c := s.Client("ams")
	defer c.Close()
	testkit.Eventually(t, "the chart has the guest's writes", func() bool {
		chart, err := c.VMChart(t.Context(), "shop/front", api.SpanHour)
		check(t, err)
		return slices.ContainsFunc(chart.Points, func(p api.ChartPoint) bool {
			return p.LatencyMs != nil && *p.WrittenBytesPerSecond > 0 && p.LagMs != nil
		})
	})
	b := s.browse("ann")
	b.lookAtAllViews("30")

	var creating errgroup.Group
	creating.SetLimit(16)
	for i := range 970 {
		creating.Go(func() error {
			_, err := c.CreateVM(t.Context(), api.CreateVM{Name: fmt.Sprint("test/ci", i), Image: "echo", CPUs: 1, MemoryBytes: 32 * mib, At: s.Names()[i%2]})
			return err
		})
	}
	check(t, creating.Wait())
	b.sees("main", "30 of 1000")
	b.lookAtAllViews("1000")
	check(t, s.Kill("fra"))
	b.sees("main .alert", "Host fra/fra1 does not answer")
	b.sees("main", "2 of 3")
	b.lookAtAllViews("down")
}
