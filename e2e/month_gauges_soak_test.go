//go:build soak

package e2e_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"scstore/e2e"
)

// sampleInterval is the least time between two samples.
const sampleInterval = 30 * time.Second

// resource is something that a host must not leak.
type resource struct {
	name string
	// slack is how much more a host that has run for hours may use: caches with a limit have filled by then.
	slack float64
	// buffers is what a new process does not have yet, and keeps from its first use on.
	buffers float64
	read    func(g *gauges, host string) float64
}

// heapBuffersMiB adds up the debug lines, the write buffers of the Raft log, and the send buffers of the transport.
const heapBuffersMiB = 5 + 6 + 4

var resources = []resource{
	{"stored MiB", 128, 0, (*gauges).storedMiB},
	{"heap MiB", 16, heapBuffersMiB, (*gauges).heapMiB}, // most of the slack is for the memory tables of the Raft log
	{"goroutines", 40, 0, func(g *gauges, host string) float64 { return metric(g.t, g.sites.Folder(host), "go_goroutines") }},
	{"open files", 16, 0, (*gauges).openFiles},
	{"child processes", 0, 0, (*gauges).children},
}

// gauges measures the resources of the hosts.
type gauges struct {
	*month
	emptyMiB map[string]float64 // by host, what its disk held at the start
	samples  []reading
}

// reading has one value for each of the resources of the elder.
type reading struct {
	at     time.Time
	values []float64
}

func newGauges(m *month) *gauges {
	g := &gauges{month: m, emptyMiB: map[string]float64{}}
	for _, host := range m.hosts {
		g.emptyMiB[host] = g.diskMiB(host)
	}
	if *monthOut != "" {
		check(m.t, os.MkdirAll(*monthOut, 0o755))
	}
	m.t.Cleanup(g.save)
	return g
}

func (g *gauges) diskMiB(host string) float64 {
	var fs syscall.Statfs_t
	check(g.t, syscall.Statfs(g.sites.Folder(host), &fs))
	return float64(fs.Blocks-fs.Bfree) * float64(fs.Bsize) / mib
}

// storedMiB leaves out overwritten data, which a host reclaims only when it needs the space.
func (g *gauges) storedMiB(host string) float64 {
	return g.diskMiB(host) - metric(g.t, g.sites.Folder(host), "scstore_host_reclaimable_bytes")/mib
}

// openFiles leaves out the store's data files, whose number follows the used space. One that was deleted counts.
func (g *gauges) openFiles(host string) (count float64) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", g.sites.Host(host).PID())) // the pattern is valid
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && filepath.Ext(target) != ".seg" {
			count++
		}
	}
	return count
}

// profile returns a profile of a host. Two collections come first, because pools keep their buffers through one.
func (g *gauges) profile(host, name string) string {
	get := func(path string) string {
		return tool(g.t, "curl", "--silent", "--fail", "--unix-socket", g.sites.Folder(host)+"/api.sock", "http://host/debug/pprof/"+path)
	}
	get("heap?gc=1")
	get("heap?gc=1")
	return get(name)
}

var heapAlloc = regexp.MustCompile(`(?m)^# HeapAlloc = (\d+)$`)

// heapMiB takes its figure from the profile, because a later one would include the garbage of making that profile.
func (g *gauges) heapMiB(host string) float64 {
	found := heapAlloc.FindStringSubmatch(g.profile(host, "heap?gc=1&debug=1"))
	if found == nil {
		g.t.Fatalf("the heap profile of %s has no total", host)
	}
	bytes, err := strconv.ParseFloat(found[1], 64)
	check(g.t, err)
	return bytes / mib
}

// children counts the processes that a host has started: its own children, and the QEMUs that have left it.
func (g *gauges) children(host string) float64 {
	pids, err := e2e.MachinePIDs(g.sites.Folder(host))
	check(g.t, err)
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", g.sites.Host(host).PID())) // the pattern is valid
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have ended
		for field := range strings.FieldsSeq(string(text)) {
			pid, _ := strconv.Atoi(field)
			pids = append(pids, pid)
		}
	}
	return float64(len(slices.Compact(slices.Sorted(slices.Values(pids)))))
}

func (g *gauges) read(host string) reading {
	r := reading{at: time.Now()}
	for _, each := range resources {
		r.values = append(r.values, each.read(g, host))
	}
	g.note("%s uses %.0f", host, r.values)
	return r
}

// sample measures the elder, unless that was done lately.
func (g *gauges) sample() {
	if len(g.samples) == 0 || time.Since(g.samples[len(g.samples)-1].at) > sampleInterval {
		g.samples = append(g.samples, g.read(elder))
	}
}

// expectFlat compares the last third of the samples with the one before. The first third fills the histories. It takes the least
// value of each, because the others depend on which guests and copies the host has had then.
func (g *gauges) expectFlat() {
	third := len(g.samples) / 3
	for i, each := range resources {
		least := func(part []reading) (value float64) {
			for n, r := range part {
				if n == 0 || r.values[i] < value {
					value = r.values[i]
				}
			}
			return value
		}
		before, after := least(g.samples[third:2*third]), least(g.samples[2*third:])
		if third > 0 && after > before+2*max(each.slack, 1) {
			g.t.Errorf("the %s of %s have grown from %.0f to %.0f", each.name, elder, before, after)
		}
	}
}

// expectAsAfterARestart compares the hosts of an empty cluster with new processes, and their disks with those at the start.
func (g *gauges) expectAsAfterARestart() {
	for _, host := range g.hosts {
		old := g.read(host)
		if host == elder {
			g.samples = append(g.samples, old)
		}
		usedMiB := g.diskMiB(host)
		g.note("the disk of %s has %.0f MiB in use, and began with %.0f", host, usedMiB, g.emptyMiB[host])
		if usedMiB > g.emptyMiB[host]+resources[0].slack {
			g.t.Errorf("host %s has not given its space back", host)
		}
		g.keep(host+".heap.pprof", g.profile(host, "heap"))
		g.keep(host+".goroutines.txt", g.profile(host, "goroutine?debug=1"))
		g.restartHost(host, g.sites.Stop, 0)
		g.awaitHealth()
		fresh := g.read(host)
		for i, each := range resources {
			if old.values[i] > fresh.values[i]+each.slack+each.buffers {
				g.t.Errorf("host %s has kept %.0f %s, and begins with %.0f", host, old.values[i], each.name, fresh.values[i])
			}
		}
	}
}

// keep adds a file to the evidence, and to the folder of -month.out.
func (g *gauges) keep(name, content string) {
	g.record.Save(name, []byte(content))
	if *monthOut != "" {
		check(g.t, os.WriteFile(filepath.Join(*monthOut, name), []byte(content), 0o644))
	}
}

// save keeps a plot of the samples, with one chart for each resource.
func (g *gauges) save() {
	if len(g.samples) < 2 {
		return
	}
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n",
		chartWidth, len(resources)*chartHeight)
	fmt.Fprintln(&svg, `<rect width="100%" height="100%" fill="white"/>`)
	for i := range resources {
		g.chart(&svg, i)
	}
	g.keep("month.svg", svg.String()+"</svg>\n")
}

const chartWidth, chartHeight, chartTitle = 720, 110, 24

func (g *gauges) chart(svg io.Writer, i int) {
	first, last, most := g.samples[0], g.samples[len(g.samples)-1], 1.0
	for _, r := range g.samples {
		most = max(most, r.values[i])
	}
	bottom := float64((i+1)*chartHeight - 1)
	fmt.Fprintf(svg, `<text x="4" y="%d">%s of %s during %v: at most %.0f, in the end %.0f</text>`+"\n",
		i*chartHeight+16, resources[i].name, elder, last.at.Sub(first.at).Round(time.Minute), most, last.values[i])
	fmt.Fprintf(svg, `<path d="M0 %.0fH%d" stroke="gray"/><polyline fill="none" stroke="steelblue" points="`, bottom, chartWidth)
	for _, r := range g.samples {
		x := chartWidth * r.at.Sub(first.at).Seconds() / last.at.Sub(first.at).Seconds()
		fmt.Fprintf(svg, "%.0f,%.0f ", x, bottom-r.values[i]/most*(chartHeight-chartTitle))
	}
	fmt.Fprintln(svg, `"/>`)
}
