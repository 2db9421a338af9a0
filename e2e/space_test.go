package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// tightSites are three sites, of which a and b have room for about 170 MiB each.
type tightSites struct {
	*e2e.Sites
	t       *testing.T
	volumes map[string]*filled
	seeds   uint64 // that have been handed out for content
}

func newTightSites(t *testing.T) *tightSites {
	t.Helper()
	dir := t.TempDir()
	for _, site := range []string{"a", "b"} {
		small := filepath.Join(dir, site)
		check(t, os.Mkdir(small, 0o700))
		tool(t, "mount", "-t", "tmpfs", "-o", "mode=700,size=420M", "small", small)
		t.Cleanup(func() { check(t, syscall.Unmount(small, syscall.MNT_DETACH)) })
	}
	return &tightSites{Sites: openSites(t, e2e.SitesOptions{Binary: program, Dir: dir, RTT: time.Millisecond}), t: t, volumes: map[string]*filled{}}
}

// do runs a command at a site, which must succeed.
func (s *tightSites) do(site, format string, args ...any) string {
	s.t.Helper()
	return at(s.t, s.Sites, site, strings.Fields(fmt.Sprintf(format, args...))...)
}

func (s *tightSites) refuses(site, command string) {
	s.t.Helper()
	fails(s.t, s.Host(site), exitNoSpace, nil, strings.Fields(command)...)
}

// open calls use with a connection to a volume.
func (s *tightSites) open(site, name string, use func(*filled)) {
	s.t.Helper()
	f := s.volumes[name]
	f.c, f.next = dial(s.t, s.Host(site).URL(name)), s.seeds
	use(f)
	s.seeds = f.next
	check(s.t, f.c.Close())
}

func (s *tightSites) createEmpty(site, name string, chunks int) {
	s.t.Helper()
	s.do(site, "volume create %s --size %dM", name, chunks)
	s.volumes[name] = &filled{t: s.t, version: make([]uint64, chunks)}
}

func (s *tightSites) create(site, name string, chunks int) {
	s.t.Helper()
	s.createEmpty(site, name, chunks)
	s.open(site, name, (*filled).writeAll)
}

func (s *tightSites) clone(site, name, from, content string) {
	s.t.Helper()
	s.do(site, "volume create %s --from %s", name, from)
	s.volumes[name] = &filled{t: s.t, version: slices.Clone(s.volumes[content].version)}
}

// fillUp has a guest write until the disk of a site is full, and returns how many MiB that took.
func (s *tightSites) fillUp(site, name string) (chunks int) {
	s.t.Helper()
	s.createEmpty(site, name, 256)
	s.open(site, name, func(f *filled) { chunks = f.writeUntilFull(0) })
	return chunks
}

func (s *tightSites) space(site string) api.Space {
	s.t.Helper()
	return decoded[api.Space](s.t, s.do(site, "df --here --json"))
}

func (s *tightSites) availableMiB(site string) int {
	return int(s.space(site).Hosts[0].Disk.AvailableBytes / mib)
}

// awaitWhole waits until the owner of a volume has all its blocks, and those of its bases.
func (s *tightSites) awaitWhole(site, name string) {
	s.t.Helper()
	testkit.Wait{Limit: time.Minute}.Until(s.t, name+" has arrived at "+site, func() bool {
		where := volumeAt(s.t, s.Host(site), name).Where
		return where.Phase == "normal" && where.Tether == nil
	})
}

func (s *tightSites) imageFile(chunks int) string {
	file := filepath.Join(s.t.TempDir(), "image.raw")
	var content []byte
	s.volumes[file] = &filled{}
	for range chunks {
		s.seeds++
		content = append(content, random(chunkBytes, s.seeds)...)
		s.volumes[file].version = append(s.volumes[file].version, s.seeds)
	}
	check(s.t, os.WriteFile(file, content, 0o600))
	return file
}

//test:slow
func TestSpace_TheTrashGoesOnlyForWorkThatFits(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	room := s.availableMiB("a")
	s.create("a", "removed", 30)
	s.do("a", "volume rm removed")
	s.create("a", "base", room-70)
	s.do("a", "volume snapshot base@s")
	s.clone("a", "clone", "base@s", "base")
	s.create("c", "large", 90)

	s.refuses("a", "volume flatten clone --dry-run")
	s.refuses("a", "volume flatten clone")
	fails(t, s.Host("c"), exitNoSpace, []string{"it needs 90 MiB"}, "volume", "move", "large", "--to", "a")
	s.refuses("a", "image import "+s.imageFile(90)+" image")
	s.create("c", "staged", 50) // its snapshot alone would fit without the trash
	s.do("c", "volume snapshot staged@s")
	s.open("c", "staged", (*filled).writeAll)
	s.do("c", "volume snapshot staged@later")
	for _, name := range []string{"large", "staged"} {
		lacking := func() bool { return len(ask[api.Status](t, s.Host("a"), "status").Lacking) > 0 }
		s.do("c", "placement set %s --replicas a", name)
		testkit.Eventually(t, "the copy lacks space", lacking)
		s.do("c", "placement set %s --copies 1", name)
		testkit.Eventually(t, "the copy is not wanted", func() bool { return !lacking() })
	}
	s.do("a", "volume undelete removed")
	s.open("a", "removed", (*filled).compare)

	s.do("a", "volume rm removed")
	s.create("c", "smaller", 50)
	s.do("c", "volume move smaller --to a")
	s.awaitWhole("a", "smaller")
	s.open("a", "smaller", (*filled).compare)
	testkit.Eventually(t, "the purge is an event", func() bool {
		return strings.Contains(s.do("c", "events"), "removed volume removed has left the trash early, to free space at host a1 of site a for a move to it")
	})
}

// The link is slow, so the first volume is still on its way during the second move, and while a guest fills the disk.
//
//test:slow
func TestSpace_AMoveIsReservedAndCanLeaveBeforeItHasArrived(t *testing.T) {
	t.Parallel()
	for _, next := range []string{"a", "c"} {
		t.Run("to "+next, func(t *testing.T) {
			s := newTightSites(t)
			s.create("c", "one", 100)
			s.create("c", "two", 100)
			check(t, s.SetLink("b", "c", time.Millisecond, 2_000_000))
			s.do("c", "volume move one --to b")
			s.refuses("c", "volume move two --to b")
			s.open("b", "one", func(f *filled) { check(t, errors.Join(f.write(3), f.write(90))) })
			s.fillUp("b", "guest")
			check(t, s.SetLink("b", "c", time.Millisecond, 0))
			s.do("b", "volume move one --to %s", next)
			check(t, s.Kill("b"))
			s.open(next, "one", (*filled).compare)
		})
	}
}

// With 8 MiB of changes the full host gives up the position that the first one has, and cannot say what has changed.
//
//test:slow
func TestSpace_AVolumeReturnsToAHostThatStillStoresIt(t *testing.T) {
	t.Parallel()
	for _, changed := range []int{0, 8} {
		t.Run(fmt.Sprint(changed, " MiB"), func(t *testing.T) {
			s := newTightSites(t)
			s.create("a", "v", 95)
			s.do("a", "volume move v --to b")
			s.awaitWhole("b", "v")
			s.open("b", "v", func(f *filled) {
				check(t, f.c.WriteAt(t.Context(), random(chunkBytes, f.version[50])[:4*kib], 50*chunkBytes, 0))
				for chunk := range changed {
					check(t, f.write(10*chunk))
				}
			})
			s.fillUp("b", "guest")
			s.do("b", "volume move v --to a")
			s.awaitWhole("a", "v")
			check(t, s.Kill("b"))
			s.open("a", "v", (*filled).compare)
		})
	}
}

//test:slow
func TestSpace_ASmallSnapshotStaysSmallAfterAMove(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	room := s.availableMiB("b")
	s.createEmpty("a", "v", 49)
	s.open("a", "v", func(f *filled) { check(t, f.write(48)) })
	s.do("a", "volume snapshot v@s")
	s.volumes["v@s"] = &filled{t: t, version: slices.Clone(s.volumes["v"].version)}
	s.open("a", "v", func(f *filled) { f.writesAgain("the snapshot", 48) }) // so the snapshot shares its MiB with what is moved
	s.do("a", "volume move v --to b")
	s.do("b", "volume rollback v@s --dry-run") // it fetches the snapshot
	s.open("b", "v", (*filled).writeAll)
	if frees := s.space("b").Snapshots[0].Frees; frees.Bytes+frees.LaterBytes != 49*mib {
		t.Errorf("the snapshot is said to free %+v, want 49 MiB", frees)
	}
	if got := s.fillUp("b", "guest"); got < room-70 {
		t.Errorf("a guest has got %d of %d MiB beside a volume of 49 MiB", got, room)
	}
	check(t, errors.Join(s.Kill("a"), s.Kill("b"), s.Start(observed(t), "b")))
	s.open("b", "v", (*filled).compare)
	s.open("b", "v@s", (*filled).compare)
}

//test:slow
func TestSpace_ALazyCopyWithoutRoomLetsARemovedImageGo(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	file := s.imageFile(100)
	s.do("b", "image import %s image", file)
	s.clone("c", "clone", "image", file)
	s.do("c", "placement set clone --replicas b --mode lazy")
	s.open("c", "clone", func(f *filled) { check(t, f.write(7)) })
	s.awaitWhole("c", "clone")
	awaitCopy(t, s.Host("c"), "clone", "b")
	s.do("c", "volume flatten clone")
	s.do("c", "image rm image")
	testkit.Eventually(t, "b has only the clone", func() bool { return len(s.space("b").Volumes) == 1 })
	s.create("b", "guest", 120)
	s.open("b", "clone", (*filled).compare)
}

// The owner keeps what another host has read for a minute, without a record in the log.
//
//test:slow
func TestSpace_ASnapshotThatWasJustReadElsewhereFreesNothingAtOnce(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("a", "v", 20)
	s.do("a", "placement set v --replicas b --mode lazy")
	s.do("a", "volume snapshot v@s")
	s.do("b", "volume export v -")
	s.open("a", "v", (*filled).writeAll)
	awaitCopy(t, s.Host("a"), "v", "b")
	announced, before := s.space("a").Snapshots[0].Frees.Bytes, s.availableMiB("a")
	s.do("a", "volume rm v@s")
	if freed := s.availableMiB("a") - before; int64(freed)*mib < announced-spaceSlack {
		t.Errorf("%d MiB were announced, and %d MiB are freed", announced/mib, freed)
	}
}

func TestSpace_OneCopyMeansNoReplica(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("a", "v", 2)
	s.do("a", "placement set v --replicas b")
	waitCurrent(t, s.Sites, "a", "v", "b")
	s.do("a", "placement set v --copies 1")
	testkit.Eventually(t, "b stores nothing", func() bool { return len(s.space("b").Volumes) == 0 })
	s.open("a", "v", (*filled).compare)
}

//test:slow
func TestSpace_ACopyGoesToASiteWithRoom(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("b", "guest", s.availableMiB("b")-15)
	for name := range strings.FieldsSeq("u v w x y z") { // their ids would spread them over both sites
		s.create("a", name, 16)
		s.do("a", "placement set %s --copies 2", name)
		waitCurrent(t, s.Sites, "a", name, "c")
	}
}

//test:slow
func TestSpace_AHostThatOtherProgramsHaveFilledIsDrained(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("b", "v", 20)
	s.do("b", "volume snapshot v@s")
	s.create("b", "disk", 20)
	s.do("b", "vm create m --volume disk --memory 32M")
	other := filepath.Join(s.Folder("b"), "other")

	giveBack := takeAllSpace(t, s.Folder("b"), other)
	s.refuses("a", "host drain b1 --dry-run")
	s.refuses("a", "host drain b1")
	giveBack()
	testkit.Eventually(t, "the host has its ballast again", func() bool {
		info, err := os.Stat(filepath.Join(s.Folder("b"), "raft", "ballast"))
		return err == nil && info.Size() > 0
	})

	takeSpace(t, other, mib)
	s.open("b", "v", func(f *filled) { check(t, f.write(0)) })
	s.do("a", "host drain b1 --dry-run")
	s.do("a", "host drain b1")
	check(t, s.Kill("b"))
	for name := range s.volumes {
		s.open(s.ownerOf(name), name, (*filled).compare)
	}
}

// ownerOf returns the site that writes a volume.
func (s *tightSites) ownerOf(name string) string {
	s.t.Helper()
	return volumeAt(s.t, s.Host("c"), name).Where.Site
}

//test:slow
func TestSpace_ARollbackOfAVMFitsOrChangesNoDisk(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("a", "small", 2)
	s.create("a", "large", 40)
	s.do("a", "vm create m --volume small --volume large --memory 32M")
	s.do("a", "vm snapshot m@s")
	before := map[string][]uint64{}
	for name, f := range s.volumes {
		before[name] = slices.Clone(f.version)
		s.open("a", name, (*filled).writeAll)
	}
	s.create("a", "other", s.availableMiB("a")-35)
	s.refuses("a", "vm rollback m@s --dry-run")
	s.refuses("a", "vm rollback m@s")
	s.open("a", "small", (*filled).compare)

	s.do("a", "volume rm other")
	s.do("a", "vm rollback m@s --dry-run")
	s.do("a", "vm rollback m@s")
	for name, versions := range before {
		s.volumes[name].version = versions
		s.open("a", name, (*filled).compare)
	}
}

//test:slow
func TestSpace_SetupAndDoctorWarnOfACopyOnWriteFileSystem(t *testing.T) {
	t.Parallel()
	file, dir := filepath.Join(t.TempDir(), "fs"), t.TempDir()
	tool(t, "truncate", "-s", "2G", file)
	tool(t, "mkfs.btrfs", "-q", file)
	tool(t, "mount", "-o", "loop", file, dir)
	t.Cleanup(func() { check(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	if said := run(t, serve(t, filepath.Join(dir, "store")), "doctor"); !strings.Contains(said, "is on btrfs") {
		t.Errorf("doctor says: %s", said)
	}
	config := filepath.Join(dir, "scstore.yaml")
	check(t, os.WriteFile(config, []byte("dir: "+dir+"/other\nlisten: 127.0.0.1:0\n"), 0o600))
	said := tool(t, "sh", "-c", `"$0" setup --config "$1" --no-start 2>&1`, program, config)
	if !strings.Contains(said, "is on btrfs") {
		t.Errorf("setup says: %s", said)
	}
}

//test:slow
func TestSpace_AFileSystemWithoutInodesIsAProblem(t *testing.T) {
	t.Parallel()
	small := t.TempDir()
	tool(t, "mount", "-t", "tmpfs", "-o", "mode=700,size=2G,nr_inodes=2000", "small", small)
	t.Cleanup(func() { check(t, syscall.Unmount(small, syscall.MNT_DETACH)) })
	s, others := serve(t, filepath.Join(small, "store")), sub(t, small, "others")
	run(t, s, "volume", "create", "v", "--size", "1G")
	for i := 0; os.WriteFile(filepath.Join(others, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
	}
	says := func(command string) bool {
		out, err := s.Run(t.Context(), command)
		return strings.Contains(fmt.Sprint(out, err), "inodes")
	}
	testkit.Eventually(t, "status and doctor name the inodes", func() bool { return says("status") && says("doctor") })
	if d := decoded[api.Space](t, run(t, s, "df", "--json")).Hosts[0].Disk; !d.NoInodes || d.AvailableBytes > d.ReclaimableBytes {
		t.Errorf("df shows %+v", d)
	}
	fails(t, s, exitNoSpace, []string{"inodes"}, "volume", "create", "w", "--size", "1M")
	check(t, os.RemoveAll(others))
	testkit.Eventually(t, "the problem has ended", func() bool { return !says("status") })
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 0 1M", "-c", "read -P 7 0 1M", s.URL("v"))
}

//test:slow
func TestSpace_AHostWithoutInodesRestartsAndIsDrained(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	small := sub(t, dir, "b")
	tool(t, "mount", "-t", "tmpfs", "-o", "mode=700,size=1G,nr_inodes=2000", "small", small)
	t.Cleanup(func() { check(t, syscall.Unmount(small, syscall.MNT_DETACH)) })
	s := &tightSites{t: t, volumes: map[string]*filled{}}
	s.Sites = openSites(t, e2e.SitesOptions{Binary: program, Dir: dir, RTT: time.Millisecond})
	s.create("b", "v", 8)
	check(t, s.Stop("b"))
	others := sub(t, small, "others")
	for i := 0; os.WriteFile(filepath.Join(others, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
	}
	check(t, s.Start(t.Context(), "b"))
	s.do("b", "status --wait")
	s.do("a", "host drain b1 --by 1m")
	check(t, s.Stop("b"))
	s.open("a", "v", (*filled).compare)
}
