//go:build soak

package e2e_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestLibvirt_BesideItsPeers migrates one guest over one link with three kinds of disks: volumes whose image is at both
// sites, files that libvirt copies, and files that both machines share at no distance. It reports figures, and only the
// guest's own checks can fail it.
func TestLibvirt_BesideItsPeers(t *testing.T) {
	const imageBytes, recordBytes = 2 << 30, 32 * mib
	l := startLibvirts(t, libvirtRTT, 200e6, "")
	image := l.file("image", "")
	f, err := os.OpenFile(image, os.O_WRONLY, 0)
	check(t, err)
	for off := int64(recordBytes); off < imageBytes; off += mib {
		_, err := f.WriteAt(random(mib, uint64(off)), off)
		check(t, err)
	}
	check(t, f.Close())

	check(t, l.s.SetLinks(time.Millisecond, 0))
	at(t, l.s, "a", "image", "import", image, "base")
	at(t, l.s, "a", "volume", "create", "system", "--from", "base")
	at(t, l.s, "a", "volume", "create", "data", "--size", "32M")
	at(t, l.s, "a", "placement", "set", "system", "--replicas", "a,b", "--mode", "async")
	waitCurrent(t, l.s, "a", "system", "b")
	check(t, l.s.SetLinks(libvirtRTT, 200e6))
	ours, ourWait := l.measure("scstore", l.disk("system", "vda")+l.disk("data", "vdb"), 7)

	files := l.fileDisks(imageBytes, recordBytes)
	for _, site := range libvirtSites {
		tool(t, "cp", image, l.path(site, "run/guest/vda"))
	}
	tool(t, "sync")
	copied, _ := l.measure("--copy-storage-all", files, 1, "--copy-storage-all")

	shared := strings.ReplaceAll(files, "/run/guest", l.path("b", "run/guest"))
	_, sharedWait := l.measure("shared files", shared, 7, "--unsafe")
	t.Logf("%.3f of the time with --copy-storage-all; the longest request takes %.2f round trips more than on shared files",
		ours.Seconds()/copied.Seconds(), (ourWait-sharedWait).Seconds()/libvirtRTT.Seconds())
}

// measure returns the medians of the time of a migration, and of the guest's longest request during one.
func (l *libvirts) measure(name, disks string, rounds int, flags ...string) (took, wait time.Duration) {
	l.forget()
	l.define(disks)
	site := "a"
	l.start(site)
	if slices.Contains(flags, "--copy-storage-all") { // with this guest's steady writes, that does not end within five minutes
		l.tell(site, "read")
	}
	var times, waits []time.Duration
	for range rounds {
		l.tell(site, "report")
		begun := time.Now()
		l.must(l.migrate(site, flags...))
		times, site = append(times, time.Since(begun).Round(time.Millisecond)), opposite(site)
		l.await(site, "verified", 50, func() {})
		waits = append(waits, l.tell(site, "report").Round(time.Millisecond))
	}
	l.must(l.virsh(site, "destroy", "web"))
	l.t.Logf("%s: migrations %v, longest requests %v", name, times, waits)
	slices.Sort(times)
	slices.Sort(waits)
	return times[rounds/2], waits[rounds/2]
}
