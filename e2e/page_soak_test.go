//go:build soak

package e2e_test

import (
	"encoding/csv"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/testkit"
)

var watchTime = flag.Duration("page.watch", 10*time.Minute, "how long ten browsers show the page")

const pagePassword = "correct horse battery"

// echoSector boots, and sends back what arrives on the serial line:
//
//	sti; wait: hlt; next: mov dx, 0x3fd; in al, dx; test al, 1; jz wait; mov dx, 0x3f8; in al, dx; out dx, al; jmp next
const echoSector = "\xfb\xf4\xba\xfd\x03\xec\xa8\x01\x74\xf7\xba\xf8\x03\xec\xee\xeb\xf1"

// echoImage returns the file of a disk with echoSector.
func echoImage(t *testing.T) string {
	disk, file := make([]byte, mib), filepath.Join(t.TempDir(), "echo.raw")
	copy(disk, echoSector)
	copy(disk[510:], "\x55\xaa")
	check(t, os.WriteFile(file, disk, 0o644))
	return file
}

// pageSites is a cluster whose page is served at ams, with the admin ann and the image echo.
type pageSites struct {
	*e2e.Sites
	t       *testing.T
	address string
}

func startPageSites(t *testing.T) pageSites {
	s := startEmptyPageSites(t)
	s.run("image", "import", echoImage(t), "echo")
	return s
}

func startEmptyPageSites(t *testing.T) pageSites {
	s := pageSites{t: t, Sites: openSites(t, e2e.SitesOptions{
		Binary: program, Names: []string{"ams", "fra", "nyc"}, RTT: 80 * time.Millisecond, BitsPerSecond: 100e6, Flags: []string{"--api", "https://:7443"},
	})}
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("ams")))) })
	check(t, s.SetLink("ams", "fra", 10*time.Millisecond, 100e6))
	s.address = forward(t, func() (net.Conn, error) { return s.Dial(t.Context(), "ams", "tcp", s.Addr("ams", 7443)) })
	s.addUser(api.AddUser{Name: "ann", Role: scstore.RoleAdmin})
	return s
}

func (s pageSites) run(args ...string) string { s.t.Helper(); return at(s.t, s.Sites, "ams", args...) }

func (s pageSites) addUser(u api.AddUser) {
	c := s.Client("ams")
	defer c.Close()
	u.Password = pagePassword
	_, err := c.AddUser(s.t.Context(), u)
	check(s.t, err)
}

func (s pageSites) browse(user string) *browser {
	b := openBrowser(s.t, s.address)
	b.logIn(user, pagePassword)
	b.sees("main", "Sites and round trips")
	return b
}

// paste runs the command that the open dialog shows, instead of the action.
func (s pageSites) paste(b *browser) {
	s.t.Helper()
	tool(s.t, "env", "PATH="+filepath.Dir(program), "SCSTORE_API=unix:"+filepath.Join(s.Folder("ams"), "api.sock"), "/bin/bash", "-c", b.text("dialog code"))
	b.do(chromedp.KeyEvent(kb.Escape))
}

// fleet adds running VMs that take next to nothing, and volumes.
func (s pageSites) fleet(machines, volumes int) {
	c := s.Client("ams")
	defer c.Close()
	var creating errgroup.Group
	creating.SetLimit(32)
	for i := range volumes {
		creating.Go(func() error {
			_, err := c.CreateVolume(s.t.Context(), api.CreateVolume{Name: fmt.Sprintf("data/disk%d", i), SizeBytes: int64(1+i%50) << 30})
			return err
		})
	}
	check(s.t, creating.Wait())
	for i := range machines {
		name := fmt.Sprintf("%s/%s%d", []string{"shop", "mail", "test"}[i%3], []string{"web", "db"}[i%2], i+1)
		site := s.Names()[i%2]
		at(s.t, s.Sites, site, "vm", "create", name, "--image", "echo", "--memory", "32M", "--net", "default", "--tag", []string{"prod", "staging"}[i%3/2])
		at(s.t, s.Sites, site, "vm", "start", name)
	}
}

func TestPage_LogsInAndRunsAMachine(t *testing.T) {
	s := startPageSites(t)
	b := openBrowser(t, s.address)
	b.logIn("ann", "wrong")
	b.sees("#refusal", "password")
	b.look("login")
	if faults := b.takeFaults(); len(faults) != 1 {
		t.Errorf("want only the refused login: %q", faults)
	}
	b.do(chromedp.KeyEvent(pagePassword + kb.Enter))
	b.sees("main", "All is well")
	b.press("VMs", "Create a VM")
	b.enter("Name", "web1")
	b.enter("Memory", "much"+kb.Enter)
	b.sees("dialog", "is not a valid size")
	b.reach("Name")
	b.enter("Memory", "32M")
	b.look("create")
	b.press("Create")
	b.sees("main", "running")
	b.press("Console")
	b.until("document.querySelector('mark') || !document.querySelector('main [role=status]').innerText")
	testkit.Eventually(t, "the guest answers", func() bool {
		b.do(chromedp.KeyEvent("<b>hello"))
		return strings.Contains(b.text("pre"), "<b>hello")
	})
	b.look("console")
	b.do(chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift)), chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift)))
	b.press("Back to the VM", "Screen")
	b.until("document.querySelector('canvas')?.getContext('2d').getImageData(0, 0, 200, 16).data.some((v, i) => i % 4 === 0 && v > 100)")
	b.look("screen")
	b.press("Back to the VM", "Snapshot")
	b.enter("Name of the snapshot", "first"+kb.Enter)
	b.sees("#notes", "web1@first was taken")
	b.press("Snapshot")
	b.enter("Name of the snapshot", "second")
	s.paste(b)
	b.sees("table", "first")
	b.sees("table", "second")
	b.press("Stop")
	b.enter("Cut the power", " ")
	b.press("Stop")
	b.sees("[data-key=VM] .badge", "stopped")
	b.press("Start", "Start")
	b.sees("main", "running")
	b.press("Log out")
	b.until("!document.querySelector('#login').hidden")
	if tokens := s.run("token", "ls"); strings.Contains(tokens, "ann") {
		t.Errorf("the login is still valid: %s", tokens)
	}
}

func TestPage_TheTerminalFollowsTheCursor(t *testing.T) {
	b := openBrowser(t, startPageSites(t).address)
	for written, want := range map[string]string{
		"one\r\ntwo\b\bx\t|":                     "one\ntxo     |",
		"\x1b[1;31mred\x1b[0m\x1b]0;title\a!":    "red!",
		"abcd\x1b[3D\x1b[P\x1b[2@xy\x1b[C\x1b[K": "axyc",
		"old\r\nlines\x1b[2J\x1b[2;3Hnew":        "\n  new",
		strings.Repeat("a", 81):                  strings.Repeat("a", 80) + "\na",
	} {
		text, err := json.Marshal(written)
		check(t, err)
		got := evaluate[string](b, fmt.Sprintf("import('/page/terminal.js').then((m) => { const t = new m.Terminal(); for (const c of %s) t.write(c); return t.text().join('').trimEnd(); })", text))
		if got != want {
			t.Errorf("%q shows %q, want %q", written, got, want)
		}
	}
}

func TestPage_ShowsAMoveAndALostSite(t *testing.T) {
	s := startPageSites(t)
	s.run("placement", "set", "echo", "--replicas", "ams,fra,nyc")
	s.fleet(29, 3)
	createVM(t, filepath.Dir(s.Folder("ams")), s.run, "shop/front", "--image", "echo", "--size", "64M", "--net", "default")
	s.run("vm", "start", "shop/front")
	attachConsole(t, s.Folder("ams"), "shop/front").expect("@start 1")
	b := s.browse("ann")
	b.sees("main", "30 of 30")
	b.look("overview")
	for _, view := range [][2]string{{"Hosts", "MiB of"}, {"Networks", "front"}, {"Events", "was started"}, {"VMs", "B/s"}} {
		b.press(view[0])
		b.sees("main", view[1])
		b.look(strings.ToLower(view[0]))
	}
	b.press("shop/front", "Migrate")
	b.enter("To", "nyc")
	b.press("Migrate")
	b.sees(".phases .now", "memory")
	b.look("moving")
	b.sees("#notes", "has moved to nyc/nyc1")
	b.sees("main", "ams/ams1 → nyc/nyc1")
	b.look("machine")
	b.press("Jobs")
	b.sees("table", "migrate")
	b.look("jobs")

	s.run("vm", "set", "mail/db2", "--sites", "ams", "--schedule", "advise")
	b.press("Scheduler")
	b.sees("main", "Apply the plan")
	b.look("scheduler")
	b.press("Apply the plan", "Apply")
	b.sees("#notes", "The plan was applied")
	if host := vmInfo(t, s.run, "mail/db2").Host; host != "ams/ams1" {
		t.Errorf("the VM is at %s", host)
	}

	b.press("Overview")
	check(t, syscall.Kill(processes(t, s.Folder("nyc"))[0], syscall.SIGKILL))
	b.sees("main .alert.bad", "shop/front")
	b.press("VMs")
	b.sees("tbody tr", "failed")
	b.look("ill")
	promoteOnThePage(s, b)
}

// promoteOnThePage places a volume of nyc, loses that site, and promotes the volume.
func promoteOnThePage(s pageSites, b *browser) {
	at(s.t, s.Sites, "nyc", "volume", "create", "archive", "--size", "1G")
	b.press("Volumes", "archive", "Place")
	b.enter("A copy at ams", " ")
	b.look("place")
	b.press("Dry run", "Place")
	b.sees("main", "copies at ams")
	tool(s.t, "qemu-io", "-f", "raw", "-c", "write 0 1M", s.Host("nyc").URL("archive"))
	waitCurrent(s.t, s.Sites, "nyc", "archive", "ams")
	b.sees("main", "current")
	b.look("volume")
	b.press("Overview")
	check(s.t, s.Kill("nyc"))
	b.sees("main", "What to do: start it")
	b.sees("main", "2 of 3")
	b.look("site-down")
	b.press("Volumes")
	b.sees("tbody tr", "does not answer")
	b.look("volumes")
	b.press("archive", "Promote")
	b.sees("dialog code", "--dry-run")
	b.press("Dry run")
	b.sees("dialog", "and did not commit")
	b.lacks("dialog", "everything")
	b.look("promote")
	if v, err := s.Volume(s.t.Context(), "ams", "archive"); err != nil || v.Where.Site != "nyc" {
		s.t.Errorf("after the dry run: %+v, %v", v.Where, err)
	}
	b.press("Promote")
	b.sees("#notes", "now belongs to")
	b.sees("#notes", "and did not commit")
	b.sees("main dl", "ams/ams1")
	s.shows("events --kind job", "(promote archive) has ended: done (a dry run")
	b.press("Jobs")
	b.sees("table", "promote (dry run)")
}

func TestPage_SaysThatAMachineHasNoCopy(t *testing.T) {
	s := startPageSites(t)
	s.run("vm", "create", "web1", "--image", "echo", "--memory", "32M", "--net", "default")
	s.run("vm", "start", "web1")
	b := s.browse("ann")
	b.sees("main", "1 of 1")
	b.lacks("main", "All is well", "The cluster survives")
	b.sees("main", "no second copy")
	b.lacks("main", "scstore ")
	b.sees("main", "A quorum is left after the loss of any one site")
	b.look("no-copy")
	b.press("VMs", "web1")
	b.sees("main", "all of it is lost; no other host has a copy")

	b.press("Overview", "Decide", "Dry run")
	b.sees("dialog", "would get another placement")
	b.look("decide")
	if list := s.run("placement", "ls"); strings.Contains(list, "copies") {
		t.Errorf("after the dry run: %s", list)
	}
	b.press("Set the default")
	b.sees("main", "All is well")
	b.press("VMs", "web1")
	b.sees("main", "a person has to promote it: failover is manual")

	s.run("host", "maintain", "fra1", "--for", "1h")
	b.press("Overview")
	b.sees("main", "fra/fra1 is under maintenance")
	b.press("Hosts")
	b.sees("table", "under maintenance")
	b.look("maintenance")
}

func TestPage_RemediesLeadToViews(t *testing.T) {
	b := openBrowser(t, startPageSites(t).address)
	const show = `import('/page/remedy.js').then((m) => m.remedy(%q)
		.map((part) => part.hash ? '[' + part.hash + ']' : part.textContent ?? part).join(''))`
	for hint, want := range map[string]string{
		"see scstore volume info 'a b/c'":                                 "see [#/volumes/a%20b%2Fc]",
		"start it; if it is lost, remove it: scstore host remove fra1":    "start it; if it is lost, remove it from [#/hosts/fra1]",
		"or fail it over: scstore site failover fra; or wait":             "or fail it over: scstore site failover fra; or wait",
		"check the usage with scstore df, and free space":                 "check the usage from [#/space], and free space",
		"fix the cause, then run scstore vm drill VM --from TARGET again": "fix the cause, then run it from [#/machines] again",
		"start the hosts that scstore host ls shows as not reachable":     "start the hosts that [#/hosts] shows as not reachable",
		"end the drain with scstore host drain c --cancel":                "end the drain from [#/hosts/c]",
		"run scstore gc, which returns space":                             "run scstore gc, which returns space",
	} {
		if got := evaluate[string](b, fmt.Sprintf(show, hint)); got != want {
			t.Errorf("%q is shown as %q, want %q", hint, got, want)
		}
	}
}

func TestPage_NotesHideNoButton(t *testing.T) {
	s := startPageSites(t)
	s.run("placement", "set", "/", "--copies", "1")
	s.run("history", "set", "/", "--keep", "1d")
	s.run("vm", "create", "web1", "--image", "echo", "--memory", "32M")
	b := s.browse("ann")
	b.sees("main .alert.warn", "Nothing has failed, but 1 VM would not survive")
	b.press("VMs", "web1")
	b.sees("main", "If lost now")
	evaluate[bool](b, `scrollTo(0, 1e6), import('/page/notes.js')
		.then((m) => [1, 2, 3].forEach(() => m.note(new Error('it has failed')))).then(() => true)`)
	b.until(`document.querySelector('main').getBoundingClientRect().bottom <= document.querySelector('.note').getBoundingClientRect().top`)
	b.look("notes")
}

func TestPage_ShowsOnlyKnownTakeoversAsGood(t *testing.T) {
	b := openBrowser(t, startPageSites(t).address)
	const safe, gone = `{lost: 'a/a1', outcome: 'taken_over', loss: 'unflushed', text: 'safe'}`, `{lost: 'a', outcome: 'no_copy', loss: 'everything', text: 'gone'}`
	both := func(v string) string { return "{host: " + v + ", site: " + v + "}" }
	for arguments, want := range map[string]string{
		"undefined":           "warn not known",
		both(safe):            "good safe",
		both(safe) + ", true": "warn safe",
		both("{..." + safe + ", outcome: 'new'}"):                   "warn safe",
		both("{..." + safe + ", hindrance: 'no TPM'}"):              "warn safe",
		"{host: " + safe + ", site: " + gone + ", shortfall: 'so'}": "warn with site a: gone|good host a/a1 alone: safe|bad it is not as safe as its placement says: so",
	} {
		got := evaluate[string](b, "import('/page/judge.js').then((m) => m.ifLost("+arguments+").map((line) => line.level + ' ' + line.text).join('|'))")
		if got != want {
			t.Errorf("%s shows %q, want %q", arguments, got, want)
		}
	}
}

func TestPage_TellsATenantOfALostHost(t *testing.T) {
	s := startPageSites(t)
	s.run("project", "create", "shop")
	s.addUser(api.AddUser{Name: "bob", Project: "shop", Role: scstore.RoleOperator})
	s.run("placement", "set", "echo", "--replicas", "ams,fra")
	s.run("placement", "set", "shop/", "--replicas", "ams,fra")
	at(t, s.Sites, "fra", "vm", "create", "shop/web", "--image", "echo", "--memory", "32M")
	at(t, s.Sites, "fra", "vm", "start", "shop/web")
	at(t, s.Sites, "fra", "volume", "create", "secret", "--size", "1M")
	s.run("volume", "create", "shop/data", "--size", "1M")
	s.run("placement", "set", "shop/data", "--replicas", "fra", "--mode", "sync")
	b := s.browse("bob")
	b.sees("main", "1 of 1")
	b.sees("main", "All is well")

	check(t, s.Kill("fra"))
	b.sees("main", "0 of 1")
	b.sees("main", "VM shop/web is down, because fra/fra1 does not answer")
	b.sees("main", "volume shop/data is not as safe as its placement says")
	b.lacks("main", "All is well", "secret")
	b.look("tenant")
	b.press("VMs", "shop/web")
	b.sees("main", "If lost now")
	b.look("tenant-machine")
	b.press("Volumes")
	b.sees("table", "not as safe as its placement says")
	b.look("tenant-volumes")
}

func TestPage_SaysThatAPromoteWithoutACopyLosesEverything(t *testing.T) {
	s := startPageSites(t)
	for _, name := range []string{"first", "second"} {
		at(t, s.Sites, "fra", "volume", "create", name, "--size", "8M")
		tool(t, "qemu-io", "-f", "raw", "-c", "write 0 1M", s.Host("fra").URL(name))
	}
	at(t, s.Sites, "fra", "volume", "snapshot", "second@kept")
	at(t, s.Sites, "fra", "vm", "create", "web1", "--volume", "first", "--memory", "32M")
	at(t, s.Sites, "fra", "vm", "attach", "web1", "second")
	b := s.browse("ann")
	check(t, s.Kill("fra"))
	b.press("Volumes", "first", "Promote", "Dry run")
	b.sees("dialog", "nothing has been changed yet")
	b.lacks("dialog", "no committed write")
	told := func(selector, verb string) {
		t.Helper()
		for _, text := range []string{"Of first, everything " + verb, "Of second, everything " + verb, "second@kept"} {
			b.sees(selector, text)
		}
	}
	told("dialog", "would be lost")
	b.look("promote-anew")
	b.enter("Go on even if", " ")
	b.press("Dry run", "Promote")
	told("#notes", "is lost")
	b.look("promoted-anew")
}

func TestPage_PlacesLocalCopiesAndFailsOverALostHost(t *testing.T) {
	s := startPageSites(t)
	at(t, s.Sites, "fra", "volume", "create", "db", "--size", "8M")
	at(t, s.Sites, "fra", "placement", "set", "db", "--replicas", "ams", "--mode", "sync")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 0 1M", s.Host("fra").URL("db"))
	b := s.browse("ann")
	b.press("Volumes", "db", "Place")
	b.enter("Local copies", "2")
	b.sees("dialog code", "--local-copies 2")
	b.press("Dry run", "Place")
	b.sees("#notes", "db was placed")
	waitVolume(t, s.Sites, "fra", "db", func(w api.Where) bool { return w.Protection != nil && len(w.Protection.InSyncHosts) == 1 })
	s.shows("placement get db --json", `"local_copies"`)

	check(t, s.Kill("fra"))
	b.press("Overview", "Fail over")
	b.sees("dialog code", "site failover fra/")
	b.press("Dry run")
	b.sees("dialog", "db goes to ams/ams1, loses no flushed write")
	b.look("fail-over")
	b.press("Fail over")
	b.sees("dialog .good", "db goes to ams/ams1")
	tool(t, "qemu-io", "-f", "raw", "-c", "read -P 7 0 1M", "-c", "write 1M 4k", s.Host("ams").URL("db"))
}

func TestPage_PlacingKeepsWhatThePlacementHas(t *testing.T) {
	s := startPageSites(t)
	s.run("placement", "set", "prod/", "--copies", "2")
	for _, name := range []string{"prod/counted", "moved"} {
		s.run("volume", "create", name, "--size", "8M")
	}
	s.run("placement", "set", "moved", "--replicas", "fra")
	s.run("volume", "move", "moved", "--to", "fra", "--wait-complete")
	c := s.Client("ams")
	defer c.Close()
	b := s.browse("ann")
	place := func(name string) api.Placement {
		t.Helper()
		b.press("Dry run", "Place")
		b.sees("#notes", name+" was placed")
		p, err := c.Placement(t.Context(), name)
		check(t, err)
		return p
	}

	b.press("Volumes", "prod/counted")
	b.sees("main", "inherited from a folder")
	b.press("Place")
	b.sees("dialog", "inherited from a folder")
	b.sees("dialog code", "prod/counted --copies 2 --mode")
	b.look("place-counted")
	if p := place("prod/counted"); p.CopyCount != 2 {
		t.Errorf("the number of copies is gone: %+v", p)
	}

	b.press("Volumes", "moved")
	b.sees("main", "its former site ams")
	b.press("Place")
	b.sees("dialog", "A copy at ams, its former site")
	b.enter("Or a number of copies", "3"+kb.Enter)
	b.sees("dialog [role=alert]", "either sites or a number")
	b.do(chromedp.KeyEvent(kb.Backspace))
	if p := place("moved"); !slices.Equal(p.Sites, []string{"ams", "fra"}) {
		t.Errorf("the copy at the former site is gone: %+v", p)
	}
}

func TestPage_ShowsTextOfUsersAsText(t *testing.T) {
	s := startPageSites(t)
	const markup, turned = `<script>alert(1)<.script><img src=x onerror=alert(2)> "a" 'b' &amp; $(id) #?%2F`, "abc\u202egpj.exe \u05e9\u05dc\u05d5\u05dd"
	long := strings.Repeat(strings.Repeat("W", 204)+"/", 4) + strings.Repeat("W", 204)
	names := []string{markup, "=1+cmd|' calc'!A0", "-dash", long, turned}
	b := s.browse("ann")
	for _, name := range names {
		s.run("volume", "create", "--size", "1M", "--", name)
	}
	s.run("vm", "create", "--volume", markup, "--memory", "32M", "--description", "</dd><script>alert(3)</script>\u202e", "--tag", "<i>x</i>", "--", "vm "+markup)
	b.sees("main", markup)
	b.look("text-overview")
	b.press("VMs")
	b.sees("table", "<i>x</i>")
	b.press("vm <script>")
	b.sees("main", `</dd><script>alert(3)</script>\u202e`)
	b.look("text-machine")
	showTextInAllViews(s, b, markup)
	var want []string
	for _, name := range names {
		shown := strings.ReplaceAll(name, "\u202e", `\u202e`)
		want = append(want, map[bool]string{true: "'"}[name[0] == '=' || name[0] == '-']+shown)
		b.press("Volumes", shown, "Place")
		b.sees("main h1", shown)
		b.enter("A copy at fra", " ")
		b.look("text-dialog")
		s.paste(b)
		b.sees("main", "fra")
	}
	b.press("VMs", "Create a VM")
	b.enter("Name", "vm "+markup+kb.Enter)
	b.sees("dialog [role=alert]", "<script>alert(1)")
	b.look("text-error")
	if faults := b.takeFaults(); len(faults) != 1 {
		t.Errorf("want only the refused name: %q", faults)
	}
	b.press("Cancel", "Events")
	b.look("text-events")
	b.press("Volumes", "Save as CSV")
	b.look("text-volumes")
	if got := firstColumn(t, filepath.Join(b.downloads, "volumes.csv")); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("the file has %s", shell.QuoteAll(got))
	}
}

// showTextInAllViews begins at the page of the VM whose name ends with a text, and whose disk has that name.
func showTextInAllViews(s pageSites, b *browser, text string) {
	s.run("vm", "start", "vm "+text)
	s.run("vm", "snapshot", "vm "+text+"@<u>")
	s.run("image", "import", echoImage(s.t), "image "+text)
	s.run("volume", "create", "--size", "1M", "in "+text+"/gone")
	s.run("history", "set", "in "+text+"/", "--keep", "1d")
	s.run("volume", "rm", "in "+text+"/gone")
	s.run("token", "new", "ann", "--note", text)
	s.run("backup", "target", "add", "vault", s.t.TempDir(), "--key-file", filepath.Join(s.t.TempDir(), "key"))
	s.run("backup", "now", "vm "+text, "--to", "vault")
	b.sees("table", "<u>")
	for _, view := range []string{"Disks and network", "Charts", "Images", "Policies", "Backups", "vault", "Trash", "Space", "Accounts"} {
		b.press(view)
		switch view {
		case "Disks and network":
			b.sees("main", "Network cards")
		case "Charts":
			b.sees("time-chart", "Busy")
		default:
			b.sees("main h1", view)
		}
		b.sees("main", text)
		b.look("text-" + view)
	}
}

// firstColumn waits for a CSV file, and returns its first column without the title.
func firstColumn(t *testing.T, file string) (column []string) {
	var text []byte
	testkit.Eventually(t, "the file is saved", func() bool { text, _ = os.ReadFile(file); return len(text) > 0 })
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(string(text), "\ufeff"))).ReadAll()
	check(t, err)
	for _, row := range rows[1:] {
		column = append(column, row[0])
	}
	return column
}

func TestPage_ShowsAReaderOnlyTheOwnProject(t *testing.T) {
	s := startPageSites(t)
	s.run("project", "create", "shop")
	s.addUser(api.AddUser{Name: "bob", Project: "shop", Role: scstore.RoleReader})
	for _, name := range []string{"shop/web", "secret/web"} {
		s.run("vm", "create", name, "--image", "echo")
	}
	b := s.browse("bob")
	for _, view := range []string{"Images", "Policies", "Backups", "Trash", "Space", "Accounts", "Hosts", "Networks", "Scheduler", "Jobs", "Events", "Volumes", "Overview", "VMs", "shop/web"} {
		b.press(view)
		b.sees("main h1", view)
		b.look("reader")
		if text := b.text("main"); strings.Contains(text, "secret") || strings.Contains(text, "Create") && view == "VMs" || strings.Contains(text, "Migrate") {
			t.Errorf("%s: %s", view, text)
		}
	}
	s.run("user", "rm", "bob")
	b.until("!document.querySelector('#login').hidden")
	b.takeFaults() // the refused requests
}

func TestPage_TenBrowsersWithAThousandVolumes(t *testing.T) {
	s := startPageSites(t)
	s.run("placement", "set", "echo", "--replicas", "ams,fra,nyc")
	s.fleet(30, 1000)
	measure := func(what string, d time.Duration) {
		before, _ := processUsage(t, s.Host("ams").PID())
		time.Sleep(d)
		after, rss := processUsage(t, s.Host("ams").PID())
		t.Logf("| %s | %.1f %% of a core | %d MiB |", what, 100*(after-before).Seconds()/d.Seconds(), rss/mib)
	}
	measure("no browser", *watchTime/10)
	for i, view := range []string{"Volumes", "Volumes", "VMs", "VMs", "Overview", "Overview", "Overview", "Hosts", "Jobs", "Scheduler"} {
		b := s.browse("ann")
		b.press(view)
		if i == 0 {
			b.sees("main", "page 1 of 22")
			b.look("thousand")
			b.do(chromedp.KeyEvent("/disk999"))
			b.sees(".tools", "1 volume")
		}
	}
	measure("ten browsers, first half", *watchTime/2)
	measure("ten browsers, second half", *watchTime/2)
}
