package scstore_test

import (
	"slices"
	"strings"
	"testing"
)

const module = "scstore"

// layers lists each package with the packages of this module that it may import outside of
// tests; "*" means all. A package that is missing here fails the test, so that a new one is
// placed on purpose.
var layers = map[string][]string{
	".":                           {},
	"internal/invariant":          {},
	"internal/failpoint":          {},
	"internal/testkit":            {},
	"internal/testrun":            {"internal/shell"},
	"internal/wall":               {"internal/failpoint"},
	"internal/asker":              {"."},
	"internal/bind":               {"."},
	"internal/sums":               {".", "internal/shell"},
	"internal/shell":              {},
	"internal/typed":              {"."},
	"fs/block/disk":               {".", "internal/invariant"},
	"fs/block/disk/crashdisk":     {".", "fs/block/disk"},
	"fs/block/disk/disktest":      {".", "fs/block/disk"},
	"fs/block":                    {".", "fs/block/disk", "internal/invariant", "internal/shell"},
	"fs/volume":                   {".", "internal/invariant"},
	"fs/door":                     {"."},
	"fs/file":                     {".", "fs/door"},
	"fs/fusefs":                   {"."},
	"fs/fusefs/fusefstest":        {".", "fs/door", "fs/file", "fs/fusefs"},
	"consensus/meta":              {".", "consensus/meta/accounts", "consensus/meta/annex", "consensus/meta/internal/subject", "consensus/meta/machines", "consensus/meta/members", "consensus/meta/names", "consensus/meta/networks", "consensus/meta/schedules", "consensus/meta/volumes", "internal/invariant"},
	"consensus/handoff":           {"."},
	"consensus":                   {".", "consensus/meta", "fs/block/disk", "internal/invariant"},
	"nbd":                         {".", "fs/door", "internal/invariant"},
	"propagate":                   {".", "propagate/codec", "propagate/wire"},
	"propagate/codec":             {"."},
	"propagate/reuse":             {".", "propagate", "propagate/codec", "propagate/wire"},
	"propagate/stripe":            {"."},
	"propagate/wire":              {".", "propagate/codec"},
	"nbd/nbdtest":                 {".", "nbd"},
	"net/vxlan":                   {"."},
	"net/filter":                  {"."},
	"net/ddns":                    {"."},
	"net/uplink":                  {".", "internal/share", "net/overlay", "net/relay", "net/vswitch"},
	"net/vswitch":                 {".", "internal/invariant", "net/filter"},
	"net/offload":                 {},
	"net/overlay":                 {".", "internal/confine", "net/filter", "net/offload", "net/vswitch", "net/vxlan", "propagate/quicnet"},
	"net/relay":                   {"."},
	"internal/api":                {".", "internal/share", "internal/asker", "internal/invariant", "internal/job", "internal/retry", "internal/shell"},
	"internal/job":                {".", "fs/block/disk", "internal/asker", "internal/wall"},
	"internal/diskfile":           {"."},
	"internal/qemuimg":            {".", "internal/confine"},
	"internal/share":              {},
	"internal/confine":            {},
	"internal/bench":              {".", "nbd"},
	"internal/retry":              {"."},
	"internal/cluster":            {".", "consensus", "consensus/meta", "fs/block/disk", "internal/bind", "internal/retry", "internal/shell", "internal/wall", "propagate/quicnet", "propagate/quicnet/authority", "propagate/quicnet/raftnet"},
	"internal/peers":              {".", "consensus/meta", "internal/api", "internal/asker", "internal/cluster", "internal/retry", "propagate/quicnet"},
	"internal/catalog":            {".", "consensus", "consensus/meta", "internal/retry", "internal/wall", "internal/sums"},
	"internal/events":             {".", "consensus", "consensus/meta", "internal/api", "internal/asker", "internal/wall"},
	"internal/files":              {".", "consensus/meta", "fs/door", "fs/file", "fs/fusefs", "internal/catalog", "internal/retry", "internal/wall", "internal/sums"},
	"internal/health":             {".", "consensus/meta", "fs/block", "internal/api", "internal/cluster", "internal/retry", "internal/shell", "propagate/quicnet"},
	"internal/vmfile":             {".", "internal/api", "internal/typed"},
	"vmm/screen":                  {"."},
	"internal/seed":               {".", "consensus/meta", "internal/api", "internal/typed", "vmm"},
	"internal/network":            {".", "consensus", "consensus/meta", "internal/api", "internal/asker", "internal/cluster", "internal/shell", "internal/typed", "internal/wall", "net/ddns", "net/filter", "net/overlay", "net/relay", "net/uplink", "net/vswitch", "propagate/quicnet"},
	"internal/machine":            {".", "consensus", "consensus/meta", "consensus/meta/schedules", "fs/door", "internal/api", "internal/asker", "internal/cluster", "internal/failpoint", "internal/job", "internal/network", "internal/replica", "internal/replica/core", "internal/retry", "internal/seed", "internal/shell", "internal/wall", "nbd", "propagate/quicnet", "propagate/stripe", "vmm", "vmm/screen", "internal/placement", "vmm/schedule"},
	"internal/volumes":            {".", "propagate", "consensus/meta", "fs/block", "fs/block/disk", "fs/door", "fs/file", "fs/fusefs", "fs/volume", "internal/api", "internal/asker", "internal/catalog", "internal/cluster", "internal/files", "internal/health", "internal/job", "internal/machine", "internal/peers", "internal/replica", "internal/replica/table", "internal/retry", "internal/shell", "internal/wall", "nbd", "propagate/quicnet", "vmm", "internal/placement", "vmm/schedule"},
	"internal/mount":              {".", "consensus/meta", "fs/block/disk", "fs/fusefs", "internal/api", "internal/catalog", "internal/files", "internal/machine", "internal/shell", "vmm"},
	"internal/members":            {".", "consensus/meta", "internal/api", "internal/cluster", "internal/shell", "propagate/quicnet/authority", "internal/dependents", "internal/retry"},
	"internal/account":            {".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/asker", "internal/cluster", "internal/retry", "internal/shell", "internal/wall", "propagate/quicnet/authority"},
	"internal/guard":              {".", "internal/api", "internal/asker", "internal/machine", "internal/seed", "nbd"},
	"internal/scrub":              {".", "consensus/meta", "fs/block", "fs/block/disk", "internal/api", "internal/replica", "internal/wall", "propagate/quicnet"},
	"internal/ids":                {".", "consensus/meta", "internal/api", "internal/cluster"},
	"internal/folder":             {".", "fs/block", "fs/block/disk", "internal/api", "internal/cluster", "internal/health", "internal/replica/facts", "internal/shell", "internal/volumes", "internal/mount"},
	"vmm":                         {".", "consensus/meta", "consensus/meta/schedules", "vmm/schedule"},
	"internal/dependents":         {".", "consensus/meta", "internal/api", "internal/asker", "internal/cluster", "internal/shell"},
	"internal/placement":          {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/cluster", "internal/shell", "vmm", "vmm/schedule"},
	"vmm/schedule":                {".", "consensus/meta", "consensus/meta/schedules"},
	"sim/days":                    {".", "consensus/meta", "consensus/meta/schedules", "vmm/schedule"},
	"internal/openstack":          {"internal/openstack/cloud", "internal/openstack/compute", "internal/openstack/identity", "internal/openstack/image", "internal/openstack/network", "internal/openstack/volume"},
	"internal/openstack/cloud":    {".", "consensus/meta", "consensus/meta/accounts", "consensus/meta/annex", "internal/api", "internal/asker", "internal/job", "internal/openstack/seq", "internal/retry", "internal/wall"},
	"internal/openstack/compute":  {"internal/shell", ".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/asker", "internal/job", "internal/openstack/cloud", "internal/openstack/image", "internal/openstack/network", "internal/openstack/seq", "internal/openstack/volume", "internal/typed", "vmm"},
	"internal/openstack/identity": {".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/openstack/cloud", "internal/openstack/seq"},
	"internal/openstack/image":    {".", "consensus/meta/annex", "internal/api", "internal/diskfile", "internal/openstack/cloud", "internal/openstack/seq", "internal/qemuimg", "internal/share"},
	"internal/openstack/network":  {".", "consensus/meta", "internal/api", "internal/openstack/cloud", "internal/openstack/seq", "net/filter", "net/overlay"},
	"internal/openstack/seq":      {},
	"internal/openstack/volume":   {".", "internal/api", "internal/job", "internal/openstack/cloud", "internal/openstack/image", "internal/openstack/seq"},
	"internal/workdir":            {},
	"internal/page":               {},
	"internal/notice":             {"."},
	"internal/scheduler":          {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/asker", "internal/cluster", "internal/network", "internal/notice", "internal/retry", "internal/shell", "internal/typed", "internal/wall", "vmm", "vmm/schedule", "internal/placement", "internal/dependents"},
	"vmm/qemu":                    {".", "consensus/meta", "internal/confine", "vmm"},
	"internal/host":               {"*"},
	"e2e":                         {"*"},
	"e2e/demo":                    {"e2e", "internal/api"},
	"e2e/loopback":                {},
	"sim/wan":                     {"."},
	"cmd/scstore":                 {".", "internal/api", "internal/bench", "internal/diskfile", "internal/host", "internal/qemuimg", "internal/retry", "internal/shell", "internal/typed", "internal/vmfile", "internal/workdir", "nbd", "sim/days", "vmm"},
	"propagate/quicnet/authority": {".", "fs/block/disk", "internal/shell"},
	"propagate/quicnet":           {".", "internal/invariant", "internal/wall", "propagate/quicnet/authority"},
	"propagate/quicnet/raftnet":   {".", "propagate/quicnet", "propagate/quicnet/authority"},
	"consensus/consensustest":     {".", "consensus"},
	"internal/replica":            {".", "internal/replica/trace", "propagate/reuse", "consensus", "consensus/handoff", "consensus/meta", "fs/block", "fs/block/disk", "fs/door", "fs/volume", "internal/failpoint", "internal/invariant", "internal/replica/core", "internal/replica/facts", "internal/replica/lease", "internal/replica/message", "internal/replica/move", "internal/replica/propose", "internal/replica/table", "internal/replica/transfer", "internal/retry", "internal/wall", "propagate", "propagate/codec", "propagate/quicnet", "propagate/wire"},
	"internal/replica/core":       {".", "consensus/handoff", "consensus/meta"},
	"internal/replica/facts":      {".", "consensus/meta", "fs/block", "fs/block/disk", "internal/replica/core", "internal/replica/table"},
	"internal/replica/lease":      {".", "consensus/meta", "internal/invariant", "internal/replica/core"},
	"internal/replica/message":    {".", "consensus/meta", "internal/replica/core", "propagate/codec"},
	"internal/replica/move":       {".", "consensus/handoff", "consensus/meta", "internal/failpoint", "internal/job", "internal/replica/core", "internal/replica/message", "internal/retry", "internal/wall", "propagate/quicnet"},
	"internal/replica/table":      {".", "fs/block", "fs/volume", "propagate"},
	"internal/replica/trace":      {"."},
	"internal/replica/propose":    {".", "consensus/meta"},
	"internal/replica/transfer":   {".", "fs/block", "fs/volume", "internal/replica/message", "internal/replica/table", "propagate", "propagate/codec", "propagate/quicnet", "propagate/wire"},
	"sim":                         {".", "consensus/handoff", "consensus/meta", "fs/volume", "internal/replica/core", "propagate", "propagate/codec", "propagate/wire", "consensus/meta/schedules", "vmm", "vmm/schedule"},

	// The subjects of the replicated state. None imports another.
	"consensus/meta/internal/subject": {".", "internal/invariant"},
	"consensus/meta/accounts":         {".", "consensus/meta/internal/subject"},
	"consensus/meta/annex":            {".", "consensus/meta/internal/subject"},
	"consensus/meta/machines":         {".", "consensus/meta/internal/subject"},
	"consensus/meta/members":          {".", "consensus/meta/internal/subject"},
	"consensus/meta/names":            {".", "consensus/meta/internal/subject"},
	"consensus/meta/networks":         {".", "consensus/meta/internal/subject", "internal/invariant"},
	"consensus/meta/schedules":        {".", "consensus/meta/internal/subject"},
	"consensus/meta/volumes":          {".", "consensus/meta/internal/subject", "internal/invariant"},
}

// libraries names the packages that may import each library outside of tests; "*"
// means all of them. A library has one owner unless it is plumbing.
var libraries = map[string][]string{
	"github.com/HdrHistogram/hdrhistogram-go": {"internal/bench"},
	"github.com/cenkalti/backoff":             {"internal/retry"},
	"github.com/cilium/ebpf":                  {"net/overlay"},
	"github.com/coreos/go-systemd":            {"internal/host"},
	"github.com/dgraph-io/badger":             {"fs/block"},
	"github.com/coder/websocket":              {"internal/api", "internal/openstack/compute"},
	"github.com/prometheus/procfs":            {"vmm/qemu"},
	"github.com/docker/go-units":              {"cmd/scstore", "sim/days"},
	"github.com/gofrs/flock":                  {"internal/folder"},
	"github.com/google/gopacket":              {"net/vswitch", "net/vxlan"},
	"github.com/insomniacslk/dhcp":            {"net/vswitch"},
	"github.com/miekg/dns":                    {"net/ddns", "net/uplink", "net/vswitch"},
	"github.com/google/nftables":              {"net/uplink"},
	"gvisor.dev/gvisor":                       {"net/uplink"},
	"github.com/pires/go-proxyproto":          {"net/relay"},
	"github.com/pierrec/lz4":                  {"internal/diskfile", "propagate/codec", "propagate/stripe"},
	"github.com/hanwen/go-fuse":               {"e2e/loopback", "fs/fusefs"},
	"github.com/hashicorp/golang-lru":         {"fs/volume", "internal/account"},
	"github.com/kdomanski/iso9660":            {"internal/seed"},
	"github.com/klauspost/compress":           {"internal/diskfile", "propagate/codec"},
	"github.com/mikelolasagasti/xz":           {"internal/diskfile"},
	"github.com/lni/dragonboat":               {"consensus", "consensus/consensustest", "propagate/quicnet/raftnet"},
	"github.com/prometheus/client_golang":     {"consensus", "fs/block", "fs/volume", "internal/api", "internal/cluster", "internal/health", "internal/host", "internal/machine", "internal/network", "internal/replica", "internal/scheduler", "nbd", "net/overlay", "propagate/quicnet", "propagate/quicnet/raftnet"},
	"github.com/quic-go/quic-go":              {"propagate/quicnet"},
	"google.golang.org/protobuf":              {"propagate/quicnet/raftnet"},
	"github.com/lni/vfs":                      {"consensus"},
	"github.com/schollz/progressbar":          {"cmd/scstore"},
	"github.com/spf13/cobra":                  {"cmd/scstore"},
	"github.com/spf13/pflag":                  {"cmd/scstore"},
	"github.com/tidwall/btree":                {"consensus/meta/names", "fs/block", "fs/volume"},
	"github.com/vishvananda/netlink":          {"net/overlay", "sim/wan", "net/uplink"},
	"go.yaml.in/yaml":                         {"cmd/scstore"},
	"golang.org/x/crypto":                     {"internal/account", "internal/openstack/compute", "internal/typed", "propagate/quicnet"},
	"golang.org/x/net":                        {"propagate/quicnet"},
	"golang.org/x/sync":                       {"*"},
	"golang.org/x/sys":                        {"*"}, // files named *_linux.go only
	"golang.org/x/term":                       {"cmd/scstore"},
	"golang.org/x/time":                       {"fs/block", "internal/scrub", "nbd", "propagate/quicnet", "propagate/quicnet/raftnet", "internal/events", "net/overlay"},
}

func TestLayers_ImportsPointInward(t *testing.T) {
	for _, f := range goFiles(t) {
		allowed, placed := layers[f.pkg]
		if !placed {
			t.Errorf("%s: package %s is not in the layer table; place it there and in the code map of ARCHITECTURE.md", f.path, f.pkg)
			continue
		}
		if f.test {
			continue
		}
		for _, imported := range f.imports {
			if pkg, inside := ours(imported); inside {
				if !slices.Contains(allowed, pkg) && !slices.Contains(allowed, "*") {
					t.Errorf("%s imports %s, which its layer does not allow", f.path, pkg)
				}
			} else if owners, listed := owners(imported); !listed {
				t.Errorf("%s imports %s, which is not in the table of libraries", f.path, imported)
			} else if !slices.Contains(owners, f.pkg) && !slices.Contains(owners, "*") {
				t.Errorf("%s imports %s; only %v may", f.path, imported, owners)
			}
		}
	}
}

func TestLayers_EveryPackageOfTheTableExists(t *testing.T) {
	found := map[string]bool{}
	for _, f := range goFiles(t) {
		found[f.pkg] = true
	}
	for pkg, allowed := range layers {
		if !found[pkg] {
			t.Errorf("%s: in the layer table, but there is no such package", pkg)
		}
		for _, a := range allowed {
			if _, placed := layers[a]; a != "*" && !placed {
				t.Errorf("%s may import %s, which is not in the table", pkg, a)
			}
		}
	}
}

// ours returns the package's folder if the import path is of this module.
func ours(path string) (pkg string, inside bool) {
	if path == module {
		return ".", true
	}
	return strings.CutPrefix(path, module+"/")
}

// owners returns the packages that may import the path. The standard library has no limits.
func owners(path string) (list []string, listed bool) {
	if first, _, _ := strings.Cut(path, "/"); !strings.Contains(first, ".") {
		return []string{"*"}, true
	}
	for library, list := range libraries {
		if path == library || strings.HasPrefix(path, library+"/") {
			return list, true
		}
	}
	return nil, false
}
