package main

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// part is one call of go test.
type part struct {
	name    string
	targets []string // of the Makefile, which run this part
	has     func(test) bool
	tags    string
	quick   bool     // few cases, a fixed seed, the order of the source
	cached  bool     // packages that have not changed keep their result
	race    bool     // under the race detector
	fuzz    bool     // scripts/fuzz instead of go test
	flags   []string // of go test
	tools   []string // for scripts/install-tools, beyond the usual ones
}

const (
	plain   = "plants"
	checked = "plants,invariants"
	soak    = "plants,invariants,failpoints,soak"
)

var (
	inTest = []string{"test"}
	inAll  = []string{"test-all"}
	inE2E  = []string{"test-all", "e2e"}
	inRace = []string{"test-all", "race"}
	// Two processors that run timers of one synctest bubble crash the race detector (golang/go#78156).
	oneCPU = []string{"-cpu=1"}
	// Many tests mostly wait for timers and for other hosts. With one test or package for each core, the cores would idle.
	mostlyWaiting = []string{fmt.Sprint("-parallel=", 2*runtime.GOMAXPROCS(0)), fmt.Sprint("-p=", runtime.GOMAXPROCS(0)+1)}

	forLibvirt = []string{"/etc/libvirt/qemu.conf", "virsh", "virt-install", "nbd-client"}
)

// Sets of tests.
var (
	endToEnd = matching(`^(e2e|cmd/scstore\S*) `)
	store    = matching(`^(fs|nbd)[/ ]`)
	replicas = matching(`^internal/storage/replica[/ ]`)
	hosts    = matching(`^internal/(host|frontend/openstack|frontend/guard)[/ ]`)
	// These take minutes with all their cases.
	replication = matching(`^(internal/storage/replica|sim)[/ ]`)
	userTable   = matching(`^internal/host TestUsers_MeetEveryCommand`)
	protections = matching(`^internal/host TestProtections_MeetEveryCommand`)
	refusals    = matching(`^internal/host TestProtections_MeetEveryRefusal`)
	frontends   = matching(`^internal/frontend/(openstack|guard)[/ ]`)
	hostLives   = matching(`^internal/host TestLives_`)
	hostCopies  = matching(`^internal/host Test(InPassing|Room|Promise|Drain)_`)
	hostSites   = matching(`^internal/host Test(Backups|Drill|Sites?|Siblings)_`)
	backupSeeds = matching(`^internal/backup TestSimulation_(EveryBackup|Catches)`)
	serial      = matching(`^(\.|consensus/meta\S*|consensus/handoff|internal/storage/history/rules|sim) `) // no goroutines share data

	// Tests that are quick, but not under the race detector. Only test-all runs them there.
	slowInRace = matching(`^(fs/fusefs|fs/block/disk/|sim/|internal/(backup|bench|frontend/guard|frontend/openstack|` +
		`host|storage/replica|testrun))|` +
		`^fs/block Test(Crash|Damage|Flatten|Full|GC|Note|Open|Space)_|^fs/block TestPool_WritesZeros|^vmm(/schedule)? |` +
		`^nbd Test(Interop_|Server_(RandomOperations|DataRoundTrips|Strangers))|^propagate TestFetch_(GoesOn|SaysWhy)`)

	commands     = matching(`^cmd/scstore[/ ]`)
	e2eDisks     = matching(`^e2e Test(Folder|Full|Facts|History|Kill|Tools)_`)
	e2eMounts    = matching(`^e2e TestMount_`)
	e2eSpace     = matching(`^e2e TestSpace_`)
	e2eVMs       = matching(`^e2e Test(VM|Net|Gateway|Schedule|Leaving)_`)
	e2eWalks     = matching(`^e2e TestWalk_`)
	mountLosses  = matching(`^e2e TestPrograms_`)
	e2eLosses    = matching(`^e2e Test(Verdict|Promise|Failover|Sync|Promote|Recover|Witness|Backup)_`)
	e2eReleases  = matching(`^e2e TestRelease_`)
	pageJobs     = matching(`^e2e TestPage_(ADaysWork|Changes|Keeps|Manages|Rescues)`)
	e2ePage      = matching(`^e2e Test(Page_|Watching_Promtool)`)
	e2ePackage   = matching(`^e2e TestPackage_`)
	e2eLibvirt   = matching(`^e2e Test(Libvirt_|KernelNBD_|Announce_SurvivesACrash)`)
	libvirtKills = matching(`^e2e Test(Libvirt_Killed|KernelNBD_)`)
	libvirtUsers = matching(`^e2e TestLibvirt_(Saved|GuestThat|GuestNever|Asynchronous|StartsOnce|Install)`)
	libvirtPeers = matching(`^e2e TestLibvirt_BesideItsPeers`) // a measurement
	pageLoad     = matching(`^e2e TestPage_.*WithAThousand`)   // measurements of up to ten minutes
)

// parts run one after the other, so that tests of whole hosts have the cores to themselves. Split a part of test-all
// when it takes more than ten minutes on two cores.
var parts = []part{
	{name: "quick", targets: inTest, tags: plain, quick: true, flags: mostlyWaiting, has: except(every, slow, endToEnd)},
	{name: "quick-e2e", targets: inTest, tags: plain, quick: true, flags: []string{"-p=1"}, has: except(endToEnd, slow)},
	{name: "check", tags: plain, quick: true, cached: true, flags: mostlyWaiting, has: except(every, slow, endToEnd, hosts)},
	{name: "quick-race", tags: checked, quick: true, race: true, has: except(every, slow, slowInRace, endToEnd, serial, virtual)},

	{name: "store", targets: inAll, tags: plain, has: store},
	{name: "hosts", targets: inAll, tags: plain, has: except(hosts, userTable, protections, refusals)},
	{name: "replicas", targets: inAll, tags: plain, has: replication},
	{name: "cluster", targets: inAll, tags: plain, has: except(every, store, hosts, replication, endToEnd, backupSeeds)},
	{name: "users", targets: inAll, tags: plain, has: userTable},
	{name: "protections", targets: inAll, tags: plain, flags: []string{"-parallel=4"}, has: protections},
	{name: "refusals", targets: inAll, tags: plain, flags: []string{"-parallel=4"}, has: refusals},
	{name: "backups", targets: inAll, tags: plain, has: backupSeeds},
	{name: "commands", targets: inE2E, tags: plain, has: commands},
	{name: "e2e-disks", targets: inE2E, tags: plain, has: e2eDisks},
	{name: "e2e-mounts", targets: inE2E, tags: plain, has: e2eMounts},
	{name: "mount-losses", targets: inE2E, tags: plain, flags: []string{"-parallel=6"}, has: mountLosses},
	{name: "e2e-space", targets: inE2E, tags: plain, has: e2eSpace, tools: []string{"mkfs.btrfs"}},
	{name: "e2e-vms", targets: inE2E, tags: plain, has: e2eVMs, tools: []string{"iptables-legacy", "ufw"}},
	{name: "e2e-walks", targets: inE2E, tags: plain, has: e2eWalks, tools: []string{"syslinux", "/usr/lib/syslinux/mbr"}},
	{name: "e2e-losses", targets: inE2E, tags: plain, has: e2eLosses},
	{name: "e2e-releases", targets: inE2E, tags: plain, has: e2eReleases},
	{
		name: "e2e-sites", targets: inE2E, tags: plain, tools: []string{"ssh"},
		has: except(endToEnd, commands, e2eDisks, e2eMounts, mountLosses, e2eSpace, e2eVMs, e2eWalks, e2eLosses, e2eReleases),
	},
	{name: "race-store", targets: inRace, tags: checked, race: true, has: except(store, virtual)},
	{
		name: "race-hosts", targets: inRace, tags: checked, race: true,
		has: except(hosts, virtual, userTable, protections, refusals, frontends, hostLives, hostCopies, hostSites),
	},
	{name: "race-apis", targets: inRace, tags: checked, race: true, flags: []string{"-p=1"}, has: except(frontends, virtual)},
	{name: "race-lives", targets: inRace, tags: checked, race: true, has: except(hostLives, virtual)},
	{name: "race-copies", targets: inRace, tags: checked, race: true, has: except(hostCopies, virtual)},
	{name: "race-sites", targets: inRace, tags: checked, race: true, has: except(hostSites, virtual)},
	{name: "race-users", targets: inRace, tags: checked, race: true, has: userTable},
	{
		name: "race-protections", targets: inRace, tags: checked, race: true, has: matching(`^internal/host TestProtections_MeetEvery`),
		quick: true,
	},
	{name: "race-replicas", targets: inRace, tags: checked, race: true, flags: oneCPU, has: replicas},
	{name: "race-virtual", targets: inRace, tags: checked, race: true, flags: oneCPU, has: except(virtual, endToEnd, serial, replicas)},
	{name: "race-rest", targets: inRace, tags: checked, race: true, has: except(every, endToEnd, serial, store, hosts, replicas, virtual)},
	{name: "invariants", targets: inRace, tags: checked, has: serial},
	{name: "fuzz", targets: inAll, tags: plain, fuzz: true, has: matching(` Fuzz`)},
	{name: "page", targets: inAll, tags: "plants,soak", has: except(e2ePage, pageLoad, pageJobs), tools: []string{"chromium", "/usr/share/novnc", "promtool"}},
	{name: "page-jobs", targets: inAll, tags: "plants,soak", has: pageJobs, tools: []string{"chromium", "xorriso"}},
	{name: "libvirt", targets: inAll, tags: "plants,soak", has: except(e2eLibvirt, libvirtKills, libvirtUsers, libvirtPeers), tools: forLibvirt},
	{name: "libvirt-users", targets: inAll, tags: "plants,soak", has: libvirtUsers, tools: forLibvirt},
	{name: "libvirt-kills", targets: inAll, tags: "plants,soak", has: libvirtKills, tools: forLibvirt},
	{name: "postgres", targets: inAll, tags: "plants,soak", has: matching(`^e2e TestPostgres_`), tools: []string{"/usr/lib/postgresql"}},
	{name: "s3", targets: inAll, tags: "plants,soak", flags: []string{"-p=1"}, has: matching(` TestS3_`), tools: []string{"weed"}},
	{name: "package", targets: inAll, tags: "plants,soak", has: e2ePackage, tools: []string{"chromium", "mmdebstrap", "systemd-nspawn"}},
	{
		name: "mount-guests", targets: inAll, tags: "plants,soak", tools: []string{"mmdebstrap", "systemd-nspawn"},
		has: matching(`^e2e Test(ServiceMount|KernelMount|GuestMount)_`),
	},

	{name: "soak", tags: soak, has: every, flags: []string{"-timeout=12h"}, tools: []string{"all"}},
}

func every(test) bool     { return true }
func slow(t test) bool    { return t.slow }
func virtual(t test) bool { return t.virtual }

// matching is the set of tests whose "FOLDER NAME" matches an expression.
func matching(expression string) func(test) bool {
	r := regexp.MustCompile(expression)
	return func(t test) bool { return r.MatchString(t.folder + " " + t.name) }
}

// except is a set of tests without those of other sets.
func except(set func(test) bool, others ...func(test) bool) func(test) bool {
	return func(t test) bool {
		return set(t) && !slices.ContainsFunc(others, func(other func(test) bool) bool { return other(t) })
	}
}

// buildTags include the one that -race sets.
func (p part) buildTags() string {
	if p.race {
		return p.tags + ",race"
	}
	return p.tags
}

// choose returns the parts with these names, and those of these targets.
func choose(names []string) (chosen []part, err error) {
	var known []string
	for _, p := range parts {
		known = append(known, p.name)
	}
	for _, name := range names {
		found := slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return p.name != name && !slices.Contains(p.targets, name) })
		if len(found) == 0 {
			return nil, fmt.Errorf("there is no part %q; the parts are: %s", name, strings.Join(known, " "))
		}
		chosen = append(chosen, found...)
	}
	return chosen, nil
}
