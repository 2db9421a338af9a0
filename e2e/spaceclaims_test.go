package e2e_test

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/safeguard/safeguardtest"
	"scstore/internal/testkit"
)

var spaceSeeds = flag.Uint64("space.seeds", 6, "the number of seeds of TestSpace_ClaimsHold")

const (
	spaceSteps = 24
	// spaceSlack is what the logs and the map of a host may grow or shrink by, beside its data.
	spaceSlack = 3 * mib
)

var smallSites = []string{"a", "b"}

// TestSpace_ClaimsHold uses hosts with small disks at random, and carries out what scstore says about their space.
//
//test:slow
func TestSpace_ClaimsHold(t *testing.T) {
	t.Parallel()
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+*spaceSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := &spaceWalk{tightSites: newTightSites(t), random: rand.New(rand.NewPCG(seed, 0))}
			w.checked = map[string]int{}
			w.client = w.Client("c")
			defer w.client.Close()
			at(t, w.Sites, "c", backupTarget(t.TempDir())...)
			room := w.availableMiB("a")
			steps := []func(){
				w.createVolume, w.createVolume, w.overwrite, w.overwrite, w.snapshot, w.snapshot, w.createClone, w.keepHistory, w.backUp, w.place, w.place, w.moveToTrash,
				w.move, w.move, w.restart, w.importImage, w.flatten, w.rollBack, w.removeAsAnnounced, w.removeAsAnnounced,
			}
			emptiedAt := w.random.IntN(2 * spaceSteps)
			for step := 0; step < spaceSteps && !t.Failed(); step++ {
				switch {
				case step < 4 || w.anyVolume() == "":
					w.createVolume()
				case step == 4:
					w.snapshot()
				case step == 5:
					w.moveToTrash()
				case step == emptiedAt:
					w.emptyFullHost()
				default:
					oneOfThese(w.random, steps)()
				}
				w.compareProtections()
			}
			w.compareAll()
			w.purgeAll(room)
			t.Logf("claims checked: %v", w.checked)
		})
	}
}

// spaceWalk is one seed. Its volumes include snapshots.
type spaceWalk struct {
	*tightSites
	random  *rand.Rand
	names   int
	images  []string
	client  *api.Client
	last    safeguardtest.Survey // after the previous step
	placed  string               // the volume whose placement the present step has set
	checked map[string]int
}

func oneOfThese[T any](random *rand.Rand, list []T) (one T) {
	if len(list) == 0 {
		return one
	}
	return list[random.IntN(len(list))]
}

func (w *spaceWalk) newName(prefix string) string {
	w.names++
	return fmt.Sprint(prefix, w.names)
}

func (w *spaceWalk) namesWhere(match func(string) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.volumes)), func(name string) bool { return !match(name) })
}

func isSnapshot(name string) bool { return strings.Contains(name, "@") }

func volumeOfName(name string) string {
	volume, _, _ := strings.Cut(name, "@")
	return volume
}

func (w *spaceWalk) anyVolume() string {
	return oneOfThese(w.random, w.namesWhere(func(name string) bool { return !isSnapshot(name) }))
}

func (w *spaceWalk) anySnapshot() string { return oneOfThese(w.random, w.namesWhere(isSnapshot)) }

// try runs a command that may be refused for lack of space or as busy, and returns its exit code.
func (w *spaceWalk) try(site, format string, args ...any) int {
	w.t.Helper()
	const exitBusy = 8
	_, err := w.Run(w.t.Context(), site, strings.Fields(fmt.Sprintf(format, args...))...)
	if code := exitCode(err); code == exitNoSpace || code == exitBusy {
		return code
	}
	check(w.t, err)
	return 0
}

// settle waits until the small hosts have stored the same for longer than an epoch and a round of their budgets.
func (w *spaceWalk) settle() {
	last, since := "", time.Now()
	testkit.Wait{Every: 600 * time.Millisecond, Limit: time.Minute}.Until(w.t, "the hosts are quiet", func() bool {
		if now := fmt.Sprint(*w.space("a").Hosts[0].Use, *w.space("b").Hosts[0].Use); now != last {
			last, since = now, time.Now()
		}
		return time.Since(since) > 1500*time.Millisecond
	})
}

func (w *spaceWalk) createVolume() {
	name, site, chunks := w.newName("v"), oneOfThese(w.random, []string{"a", "a", "b", "b", "c"}), 20+w.random.IntN(50)
	if w.attempt(site, fmt.Sprintf("volume create %s --size %dM", name, chunks), false) {
		w.volumes[name] = &filled{t: w.t, version: make([]uint64, chunks)}
		w.write(name, 0, chunks)
	}
}

func (w *spaceWalk) write(name string, from, to int) {
	w.open(w.ownerOf(name), name, func(f *filled) {
		for chunk := from; chunk < to; chunk++ {
			err := f.write(chunk)
			if errors.Is(err, scstore.ErrNoSpace) {
				f.version[chunk] = mixed
				break
			}
			check(w.t, err)
		}
		check(w.t, f.c.Flush(w.t.Context()))
	})
}

func (w *spaceWalk) overwrite() { w.overwritePartOf(w.anyVolume()) }

func (w *spaceWalk) overwritePartOf(name string) {
	half := len(w.volumes[name].version) / 2
	w.write(name, w.random.IntN(half), half+w.random.IntN(half))
}

func (w *spaceWalk) derive(name, from string) {
	w.volumes[name] = &filled{t: w.t, version: slices.Clone(w.volumes[from].version)}
}

func (w *spaceWalk) snapshot() {
	volume := w.anyVolume()
	if name := w.newName(volume + "@s"); w.attempt("c", "volume snapshot "+name+" --timeout 3s", false) {
		w.derive(name, volume)
		w.overwritePartOf(volume)
	}
}

func (w *spaceWalk) createClone() {
	from, name := w.anySnapshot(), w.newName("clone")
	if from != "" && w.attempt(w.ownerOf(volumeOfName(from)), "volume create "+name+" --from "+from, false) {
		w.derive(name, from)
	}
}

func (w *spaceWalk) keepHistory() {
	if name := w.anyVolume(); w.try("c", "history set %s --keep 1h", name) == 0 {
		w.overwritePartOf(name)
	}
}

func (w *spaceWalk) backUp() {
	name := w.anyVolume()
	w.do("c", "backup set %s --to nas --keep 1d --every 1h", name)
	w.try("c", "backup now %s", name)
}

func (w *spaceWalk) place() {
	name, site, mode := w.anyVolume(), oneOfThese(w.random, smallSites), oneOfThese(w.random, []string{"lazy", "async"})
	w.placed = name
	if w.ownerOf(name) != site && w.try("c", "placement set %s --replicas %s --mode %s", name, site, mode) == 0 && mode == "lazy" {
		w.settle()
		w.open(site, name, (*filled).compare) // it fills the cache, or reads through
	}
}

func (w *spaceWalk) forget(name string) {
	maps.DeleteFunc(w.volumes, func(other string, _ *filled) bool { return other == name || volumeOfName(other) == name })
}

func (w *spaceWalk) moveToTrash() {
	if name := w.anyVolume(); w.try("c", "volume rm --force %s", name) == 0 {
		w.forget(name)
	}
}

func (w *spaceWalk) restart() {
	site := oneOfThese(w.random, smallSites)
	check(w.t, errors.Join(w.Kill(site), w.Start(observed(w.t), site), w.WaitReady(w.t.Context(), site)))
	w.settle()
}

func (w *spaceWalk) survey() safeguardtest.Survey {
	w.t.Helper()
	return safeguardtest.Await(w.t, w.client, "")
}

// compareProtections checks that the last step has weakened no protection without an event. A step that writes may cost restore points.
func (w *spaceWalk) compareProtections() {
	now := safeguardtest.AwaitForce(w.t, w.client, "")
	for _, weakened := range w.last.UntoldIn(now) {
		if weakened.Aspect != safeguardtest.Placement || weakened.Volume.Name != w.placed {
			w.t.Errorf("no event tells of %s", weakened)
		}
	}
	w.last, w.placed = now, ""
}

// attempt runs a command that needs space, and reports whether it has succeeded. A refusal must change nothing, and
// the dry run, if there is one, must have foreseen it.
func (w *spaceWalk) attempt(site, command string, hasDryRun bool) bool {
	w.settle()
	before, foreseen := w.survey(), 0
	if hasDryRun {
		foreseen = w.try(site, "%s --dry-run", command)
		w.checked["dry-run"]++
	}
	code := w.try(site, "%s", command)
	if hasDryRun && code != foreseen {
		w.t.Errorf("%s exits with %d, and its dry run with %d", command, code, foreseen)
	}
	if code == exitNoSpace {
		w.settle()
		if changes := before.ChangedIn(w.survey()); len(changes) > 0 {
			w.t.Errorf("%s was refused, and has changed something: %q", command, changes)
		}
		w.checked["refusal"]++
	}
	return code == 0
}

func (w *spaceWalk) move() {
	name, to := w.anyVolume(), oneOfThese(w.random, smallSites)
	if w.ownerOf(name) != to && w.attempt("c", "volume move "+name+" --to "+to, false) {
		w.awaitWhole(to, name)
		w.checked["move-fits"]++
	}
}

func (w *spaceWalk) importImage() {
	file, name := w.imageFile(20+w.random.IntN(60)), w.newName("image")
	delete(w.volumes, file)
	if w.attempt(oneOfThese(w.random, smallSites), "image import "+file+" "+name, false) {
		w.images = append(w.images, name)
	}
}

func (w *spaceWalk) flatten() {
	w.createClone()
	clones := w.namesWhere(func(name string) bool { return strings.HasPrefix(name, "clone") && !isSnapshot(name) })
	if len(clones) > 0 {
		w.attempt("c", "volume flatten "+oneOfThese(w.random, clones), true)
	}
}

func (w *spaceWalk) rollBack() {
	if name := w.anySnapshot(); name != "" && w.attempt("c", "volume rollback --force "+name, true) {
		w.derive(volumeOfName(name), name)
	}
}

// roomBeside returns the space that a host would have with only one volume, by the census of its store.
func (w *spaceWalk) roomBeside(site string, id scstore.VolumeID) int64 {
	s := w.space(site)
	room := s.Hosts[0].Disk.AvailableBytes
	for _, v := range s.Volumes {
		if v.ID != id {
			room += v.Use.Bytes()
		}
	}
	return room
}

func purgeCommand(name string) string {
	if isSnapshot(name) {
		return "volume rm --force " + name
	}
	return "volume rm --force --purge " + name
}

func (w *spaceWalk) removeAsAnnounced() {
	name := oneOfThese(w.random, slices.Sorted(maps.Keys(w.volumes)))
	command := purgeCommand(name)
	if w.try("c", "%s --dry-run", command) != 0 { // it has snapshots or clones
		return
	}
	w.settle()
	id, before := volumeAt(w.t, w.Host("c"), volumeOfName(name)).ID, map[string]int64{}
	for _, site := range smallSites {
		if len(ask[api.Status](w.t, w.Host(site), "status").Lacking) == 0 { // else a copy takes the space at once
			before[site] = w.roomBeside(site, id)
		}
	}
	announced := decoded[api.Removal](w.t, w.do("c", "%s --dry-run --json", command)).Frees
	w.do("c", "%s", command)
	w.forget(name)
	w.settle()
	for site, room := range before {
		var said api.FreedAt
		if i := slices.IndexFunc(announced.Hosts, func(at api.FreedAt) bool { return at.Host == site+"1" }); i >= 0 {
			said = announced.Hosts[i]
			w.checked["removal"]++
		}
		if got := w.roomBeside(site, id) - room; got < said.Bytes*9/10-spaceSlack || got > (said.Bytes+said.LaterBytes)*11/10+spaceSlack {
			w.t.Errorf("%s has freed %d MiB at %s, and has announced %d MiB, and %d MiB for later", command, got/mib, site, said.Bytes/mib, said.LaterBytes/mib)
		}
	}
}

func (w *spaceWalk) emptyFullHost() {
	site, guest := oneOfThese(w.random, smallSites), w.newName("guest")
	if w.try(site, "volume create %s --size 256M", guest) == 0 {
		w.volumes[guest] = &filled{t: w.t, version: make([]uint64, 256)}
		w.write(guest, 0, 256)
	}
	w.do("c", "host drain %s1 --dry-run", site)
	w.do("c", "host drain %s1 --by 1m", site)
	check(w.t, w.Kill(site))
	w.compareAll()
	check(w.t, errors.Join(w.Start(observed(w.t), site), w.WaitReady(w.t.Context(), site)))
	w.do(site, "host drain --cancel %s1", site)
	w.checked["drain"]++
}

// compareAll reads each volume at its owner. A snapshot is read where it is: a full owner may have no room for it.
func (w *spaceWalk) compareAll() {
	for name := range w.volumes {
		site := w.ownerOf(volumeOfName(name))
		if isSnapshot(name) {
			site = w.holderOf(name, site)
		}
		w.open(site, name, (*filled).compare)
	}
}

func (w *spaceWalk) holderOf(snapshot, owner string) string {
	var errs []error
	for _, site := range []string{owner, "c", "a", "b"} {
		if w.Host(site) == nil {
			continue
		}
		_, err := toolError(w.t, "qemu-io", "-r", "-f", "raw", "-c", "read 0 4k", w.Host(site).URL(snapshot))
		if err == nil {
			return site
		}
		errs = append(errs, err)
	}
	w.t.Fatalf("no host has %s: %v", snapshot, errors.Join(errs...))
	return ""
}

// purgeAll removes everything. Then a guest must be able to write as much as on a new host.
func (w *spaceWalk) purgeAll(roomMiB int) {
	for _, image := range w.images {
		w.do("c", "image rm %s", image)
	}
	testkit.Wait{Every: 300 * time.Millisecond, Limit: time.Minute}.Until(w.t, "no host stores anything", func() bool {
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(w.volumes))) {
			if w.try("c", "%s", purgeCommand(name)) == 0 {
				w.forget(name)
			}
		}
		for _, removed := range decoded[[]api.Removed](w.t, w.do("c", "trash ls --json")) {
			w.try("c", "trash rm %s", removed.Name)
		}
		return len(decoded[api.Space](w.t, w.do("c", "df --json")).Volumes) == 0
	})
	if got := w.fillUp(oneOfThese(w.random, smallSites), "last"); got < roomMiB*9/10 {
		w.t.Errorf("a guest can write %d MiB after everything was purged, and a new host has announced %d MiB", got, roomMiB)
	}
}
