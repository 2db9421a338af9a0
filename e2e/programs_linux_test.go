package e2e_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

// Each seed starts three hosts with mounts, and folders under sync and async placements. Programs create, write, sync, replace, link and
// remove files at all hosts, while one host is killed, restarted, frozen, cut off or loses its power, and perhaps has its files promoted.
// A call that waits is left waiting, and others go on beside it. In the end a judge compares all that the programs were told
// (programs_judge_test.go). SCSTORE_SEEDS is the number of seeds. A seed fixes the plan, but not the timing of the hosts.
//
//test:slow
func TestPrograms_GetWhatTheyWereTold(t *testing.T) {
	t.Parallel()
	count, err := strconv.ParseUint(cmp.Or(os.Getenv("SCSTORE_SEEDS"), "8"), 10, 64)
	check(t, err)
	figures, ways := &tally{}, durableWays(t)
	t.Cleanup(func() { t.Log(figures) })
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+count; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			runPrograms(t, seed, drawPrograms(seed, ways, programsFocus{}, 1+int(seed%4/3)), "", figures)
		})
	}
}

// programsFocus narrows what a seed draws to where a planted bug matters.
type programsFocus struct {
	how     string
	starves bool // and promotes
	ways    []string
}

const brokenPromise = "broken promises"

//test:slow
func TestPrograms_CatchPlantedBugs(t *testing.T) {
	t.Parallel()
	const maxSeeds = 12
	for bug, f := range map[string]programsFocus{
		"direct-writes-ignore-dsync":   {how: cutOff, starves: true, ways: []string{"direct_O_DSYNC", "queued_direct_RWF_DSYNC"}},
		"first-bytes-have-no-fence":    {how: killed, ways: []string{"buffered_fsync"}},
		"new-volume-waits-for-no-copy": {how: cutOff, starves: true, ways: []string{"buffered_fsync"}},
	} {
		t.Run(bug, func(t *testing.T) {
			t.Parallel()
			figures := &tally{}
			for seed := testkit.Seed(t); figures.count(brokenPromise) == 0; seed++ {
				if seed == testkit.Seed(t)+maxSeeds {
					t.Fatalf("none of %d seeds has seen the bug:\n%v", maxSeeds, figures)
				}
				t.Run(fmt.Sprint(seed), func(t *testing.T) { runPrograms(t, seed, drawPrograms(seed, f.ways, f, 1), bug, figures) })
			}
		})
	}
}

// programsTrial is the cluster of one seed.
type programsTrial struct {
	t      *testing.T
	plan   programsPlan
	record *evidence.Record
	tally  *tally
	bug    string
	begun  time.Time

	dir     string
	sites   *e2e.Sites
	clients map[string]*api.Client
	mounts  map[string]string
	keepers map[string]int

	mu      sync.Mutex
	calls   io.Writer
	number  int64
	waiting map[int64]waitingCall
	folders []*folderHistory
}

type waitingCall struct {
	*toldCall
	done chan struct{}
}

func runPrograms(t *testing.T, seed uint64, drawn programsPlan, bug string, figures *tally) {
	t.Helper()
	w := &programsTrial{
		t: t, plan: evidence.Plan(t, func() programsPlan { return drawn }), record: evidence.Of(t), tally: figures, bug: bug,
		begun: time.Now(), dir: t.TempDir(), waiting: map[int64]waitingCall{},
		clients: map[string]*api.Client{}, mounts: map[string]string{}, keepers: map[string]int{},
	}
	w.startHosts()
	w.startPrograms()
	w.makeFolders()
	for _, round := range w.plan.Rounds {
		w.awaitCopies()
		w.round(round)
	}
	w.judge()
	if bug == "" && !t.Failed() { // the mounts are still file systems
		var dirs []string
		for _, site := range programSites {
			dirs = append(dirs, filepath.Join(w.mounts[site], folderName(0)))
		}
		fusefstest.ContentsInTurns(t, dirs, seed, 300)
	}
}

func folderName(folder int) string { return fmt.Sprint("folder", folder) }

func (w *programsTrial) now() time.Duration { return time.Since(w.begun) }

func (w *programsTrial) points(site string) string { return filepath.Join(w.dir, site+"-points") }

func (w *programsTrial) startHosts() {
	t := w.t
	binary, err := programWithFailpoints()
	check(t, err)
	for _, site := range programSites {
		check(t, os.Mkdir(w.points(site), 0o700))
		if w.bug != "" {
			check(t, os.WriteFile(filepath.Join(w.points(site), w.bug), []byte("plant"), 0o600))
		}
		if slices.ContainsFunc(w.plan.Rounds, func(r programsRound) bool { return r.Victim == site && r.How == powerless }) {
			mountSmallDisk(t, "4G", sub(t, w.dir, site))
		}
	}
	env := func(site string) []string { // the hosts mostly wait, and many share the machine
		return []string{"GOMAXPROCS=1", "GOGC=400", "SCSTORE_FAILPOINTS=" + w.points(site)}
	}
	t.Cleanup(func() { // after the hosts have ended, so that nothing waits for a frozen one
		for _, dir := range w.mounts {
			_ = syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH) // it may not be mounted
		}
	})
	w.sites = openSites(t, e2e.SitesOptions{Binary: binary, Dir: w.dir, RTT: w.plan.RTT, Env: env})
	for _, site := range programSites {
		w.clients[site], w.mounts[site] = w.sites.Client(site), sub(t, w.dir, site+"-mount")
		t.Cleanup(w.clients[site].Close)
		at(t, w.sites, site, "mount", w.mounts[site])
		w.keepers[site] = keeperOf(t, w.sites.Host(site))
	}
}

func (w *programsTrial) startPrograms() {
	cmd := exec.Command("python3", "-B", "testdata/programs.py")
	calls, err := cmd.StdinPipe()
	check(w.t, err)
	answers, err := cmd.StdoutPipe()
	check(w.t, err)
	cmd.Stderr = os.Stderr
	check(w.t, e2e.StartChild(cmd))
	w.calls = calls
	w.t.Cleanup(func() { check(w.t, errors.Join(calls.Close(), cmd.Wait())) })
	go func() {
		for lines := bufio.NewScanner(answers); lines.Scan(); {
			w.answered(lines.Bytes())
		}
	}()
}

func (w *programsTrial) answered(line []byte) {
	var told toldCall
	_ = json.Unmarshal(line, &told) // then its call waits for ever, which fails the test
	w.mu.Lock()
	defer w.mu.Unlock()
	if c, waits := w.waiting[told.Number]; waits {
		c.ended, c.Error, c.Inode, c.Found = w.now(), told.Error, told.Inode, told.Found
		w.record.Step("%v", c.toldCall)
		w.tally.add(fmt.Sprintf("%s: %s", c.Kind, cmp.Or(c.Error, "ok")))
		delete(w.waiting, told.Number)
		close(c.done)
	}
}

// call begins a call, and waits for its answer for a while. It returns nil if that has not come.
func (w *programsTrial) call(folder int, c fileCall, patience time.Duration) *toldCall {
	w.mu.Lock()
	w.number++
	waits := waitingCall{&toldCall{fileCall: c, period: period{w.now(), forever}, Number: w.number}, make(chan struct{})}
	w.waiting[w.number] = waits
	w.folders[folder].calls = append(w.folders[folder].calls, waits.toldCall)
	err := json.NewEncoder(w.calls).Encode(struct {
		fileCall
		Number int64
		Path   string
	}{c, w.number, filepath.Join(w.mounts[c.Site], folderName(folder), c.Name)})
	w.mu.Unlock()
	if err != nil {
		w.t.Error(err)
	}
	select {
	case <-waits.done:
		return waits.toldCall
	case <-time.After(patience):
		return nil
	}
}

func (w *programsTrial) eachFolder(do func(folder int)) {
	var all sync.WaitGroup
	for folder := range w.folders {
		all.Go(func() { do(folder) })
	}
	all.Wait()
}

// phase makes some calls in each folder. It hardly waits for those at a site that is down.
func (w *programsTrial) phase(calls [][]fileCall, patience time.Duration, down string) {
	if calls == nil {
		return
	}
	w.eachFolder(func(folder int) {
		for _, c := range calls[folder] {
			w.call(folder, c, map[bool]time.Duration{true: patience / 10, false: patience}[c.Site == down])
		}
	})
}

func (w *programsTrial) makeFolders() {
	for folder, placement := range w.plan.Folders {
		w.until("the folder has its default", func(ctx context.Context) error {
			_, err := w.clients["a"].SetDefault(ctx, api.SetDefault{Folder: folderName(folder) + "/", Placement: &placement})
			return err
		})
		h := &folderHistory{sync: placement.Mode == "sync"}
		if placement.Failover == "auto" { // a slow machine is enough for a takeover
			h.promotes = []period{{0, forever}}
		}
		w.folders = append(w.folders, h)
	}
	w.eachFolder(func(folder int) {
		for _, name := range []string{"anchor", "f"} {
			create := fileCall{Kind: "create", Site: "a", Name: name, Way: "buffered_fsync"}
			if c := w.call(folder, create, sitesPatience); c == nil || c.Error != "" {
				w.t.Errorf("the first file of a folder: %v", c)
			}
		}
	})
}

func (w *programsTrial) until(what string, attempt func(context.Context) error) {
	w.t.Helper()
	check(w.t, (&trial{ctx: w.t.Context()}).until(what, attempt))
}

// awaitCopies waits until the sync placements hold again after a promote, which leaves the former owner out of the in-sync set.
func (w *programsTrial) awaitCopies() {
	for folder, h := range w.folders {
		for _, name := range w.namesIn(folder) {
			w.until(name+" is in sync", func(ctx context.Context) error {
				v, err := w.clients["a"].Get(ctx, api.KindVolume, folderName(folder)+"/"+name)
				if errors.Is(err, scstore.ErrNotFound) || err == nil && (!h.sync || v.Where == nil || isInSync(v.Where)) {
					return nil
				}
				return cmp.Or(err, scstore.ErrBusy)
			})
		}
	}
}

func isInSync(where *api.Where) bool {
	return where.Protection != nil && slices.ContainsFunc(where.Protection.InSync, func(site string) bool { return site != where.Site })
}

// namesIn returns the names that files of a folder may have.
func (w *programsTrial) namesIn(folder int) (names []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.folders[folder].calls {
		if c.writes() && !slices.Contains(names, c.Name) {
			names = append(names, c.Name)
		}
	}
	return names
}

func (w *programsTrial) round(r programsRound) {
	const patience = 3 * time.Second // longer than a host waits for one that is silent
	w.phase(r.Before, patience, "")
	if r.Starved != "" {
		check(w.t, w.sites.CutLink(r.Victim, r.Starved))
	}
	if r.How == killedInACall {
		point := map[bool]string{true: "mount:intended", false: "mount:changed"}[r.Last[0][0].Kind == "unlink"]
		check(w.t, os.WriteFile(filepath.Join(w.points(r.Victim), point), []byte("kill"), 0o600))
	}
	w.phase(r.Last, patience/5, "")
	w.record.Step("site %s is %s", r.Victim, r.How)
	w.tally.add("loss: " + r.How)
	lost, back := w.now(), w.lose(r.Victim, r.How)
	w.phase(r.During, patience, r.Victim)
	if r.PromoteTo != "" {
		w.eachFolder(func(folder int) { w.promote(folder, r.Victim, r.PromoteTo) })
	}
	w.phase(r.Promoted, patience, r.Victim)
	w.record.Step("site %s returns", r.Victim)
	check(w.t, w.sites.Heal(r.Victim))
	back()
	w.phase(r.After, patience, "")
	testkit.Wait{Limit: sitesPatience, Explain: func() { w.t.Log(w.unanswered()) }}.Until(w.t, "all calls have their answers", func() bool {
		return len(w.unanswered()) == 0
	})
	for folder, h := range w.folders { // the owner of a file without copies asks no quorum, so it notices a promote late
		if r.PromoteTo != "" && w.plan.Folders[folder].CopyCount == 1 {
			h.promotes = append(h.promotes, period{lost, w.now()})
		}
	}
}

func (w *programsTrial) unanswered() (calls []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.waiting {
		calls = append(calls, c.String())
	}
	return calls
}

// lose is the function of that name, with three more ways.
func (w *programsTrial) lose(site, how string) (back func()) {
	t, host := w.t, w.sites.Host(site)
	switch how {
	case restarted:
		endHost(t, host, syscall.SIGUSR2)
	case killedInACall: // unless the kernel has refused all calls by itself
		for _, point := range []string{"mount:intended", "mount:changed"} {
			check(t, os.RemoveAll(filepath.Join(w.points(site), point)))
		}
	case powerless:
		return w.cutPower(site)
	default:
		return lose(t, w.sites, site, how)
	}
	return lose(t, w.sites, site, killed)
}

// cutPower ends a host and its mount, and takes what its disk has not synced.
func (w *programsTrial) cutPower(site string) (back func()) {
	t, loss := w.t, period{begun: w.now()}
	check(t, syscall.Kill(w.sites.Host(site).PID(), syscall.SIGSTOP))
	cutPower(t, w.sites.Folder(site))
	start := lose(t, w.sites, site, killed)
	killKeeper(t, w.keepers[site], w.mounts[site])
	loss.ended = w.now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.folders {
		h.powerCuts = append(h.powerCuts, loss)
	}
	return func() {
		restorePower(t, w.sites.Folder(site))
		start()
		w.keepers[site] = keeperOf(t, w.sites.Host(site))
	}
}

// promote gives the files of a lost site to another one, whatever that loses. The judge knows what it may lose.
func (w *programsTrial) promote(folder int, from, to string) {
	var all sync.WaitGroup
	for _, name := range w.namesIn(folder) {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(w.t.Context(), sitesPatience/3)
			defer cancel()
			path, loss := folderName(folder)+"/"+name, period{begun: w.now()}
			if v, err := w.clients[to].Get(ctx, api.KindVolume, path); err != nil || v.Where != nil && v.Where.Site != from {
				return
			}
			r, err := w.clients[to].Promote(ctx, path, api.Promote{To: to, LoseEverything: true})
			w.record.Step("promote %s: from the beginning %v, %v", path, r.Anew, err)
			w.tally.add(fmt.Sprintf("promote: succeeded %v, from the beginning %v", err == nil, r.Anew))
			loss.ended = w.now()
			w.mu.Lock()
			defer w.mu.Unlock()
			w.folders[folder].promotes = append(w.folders[folder].promotes, loss)
		})
	}
	all.Wait()
}

// judge reads all files at all hosts, and reports what contradicts the answers that the programs have got.
func (w *programsTrial) judge() {
	for _, site := range programSites {
		check(w.t, (&trial{ctx: w.t.Context(), clients: w.clients}).catchUp(site))
	}
	w.eachFolder(func(folder int) {
		h := w.folders[folder]
		for _, site := range programSites {
			for _, name := range w.namesIn(folder) {
				w.eventually(folder, func() string {
					last := w.call(folder, fileCall{Kind: "read", Site: site, Name: name}, sitesPatience)
					if last == nil || last.Error != "" && last.Error != "ENOENT" {
						return fmt.Sprintf("%s stays unreadable at site %s: %v", name, site, last)
					}
					return h.wrongName(last)
				})
			}
		}
		listed := strings.Fields(tool(w.t, "ls", filepath.Join(w.mounts["a"], folderName(folder))))
		for _, name := range []string{"link", "folder"} {
			w.broken(folder, h.wrongCount(name, slices.Contains(listed, name)))
		}
		for _, wrong := range slices.Concat(h.wrongBytes(), h.missingNames()) {
			w.broken(folder, wrong)
		}
	})
}

// eventually reports a complaint that lasts. A name takes a moment to reach the kernel of another host.
func (w *programsTrial) eventually(folder int, complaint func() string) {
	text := ""
	testkit.Wait{Limit: sitesPatience / 3, Every: 500 * time.Millisecond}.Holds(func() bool { text = complaint(); return text == "" })
	w.broken(folder, text)
}

// broken reports a broken promise, unless the text is empty. With a planted bug that is only counted.
func (w *programsTrial) broken(folder int, text string) {
	if text == "" {
		return
	}
	w.tally.add(brokenPromise)
	report := map[bool]func(string, ...any){true: w.t.Errorf, false: w.t.Logf}[w.bug == ""]
	report("%s (%s): %s", folderName(folder), w.plan.Folders[folder].Mode, text)
}
