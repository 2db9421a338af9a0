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
	".":                             {},
	"internal/base/invariant":       {},
	"internal/base/failpoint":       {},
	"internal/testkit":              {},
	"internal/testrun":              {"internal/base/shell"},
	"internal/base/wallclock":       {"internal/base/failpoint"},
	"internal/api/caller":           {"."},
	"internal/storage/sums":         {".", "internal/base/shell"},
	"internal/base/receipt":         {},
	"internal/base/order":           {},
	"internal/base/plural":          {},
	"internal/base/shell":           {},
	"internal/base/userinput":       {"."},
	"fs/block/disk":                 {".", "internal/base/invariant"},
	"fs/block/disk/crashdisk":       {".", "fs/block/disk"},
	"fs/block/disk/disktest":        {".", "fs/block/disk"},
	"fs/block":                      {".", "fs/block/disk", "internal/base/invariant", "internal/base/shell"},
	"fs/volume":                     {".", "internal/base/invariant"},
	"fs/blockdev":                   {"."},
	"fs/file":                       {".", "fs/blockdev"},
	"fs/fusefs":                     {".", "fs/blockdev", "fs/fusefs/internal/connection", "fs/fusefs/internal/keeper", "fs/fusefs/internal/ledger", "internal/base/failpoint", "internal/base/receipt"},
	"fs/fusefs/internal/ledger":     {"."},
	"fs/fusefs/internal/connection": {".", "fs/fusefs/internal/ledger", "internal/base/failpoint"},
	"fs/fusefs/internal/keeper":     {".", "fs/fusefs/internal/connection", "fs/fusefs/internal/ledger"},
	"internal/base/systemd":         {},
	"fs/fusefs/fusefstest":          {".", "fs/blockdev", "fs/file", "fs/fusefs"},
	"consensus/meta":                {".", "consensus/meta/accounts", "consensus/meta/annex", "consensus/meta/internal/subject", "consensus/meta/machines", "consensus/meta/members", "consensus/meta/names", "consensus/meta/networks", "consensus/meta/schedules", "consensus/meta/volumes", "internal/base/invariant", "consensus/meta/settings"},
	"consensus/handoff":             {"."},
	"consensus":                     {".", "consensus/meta", "fs/block/disk", "internal/base/invariant"},
	"nbd":                           {".", "fs/blockdev", "internal/base/invariant"},
	"propagate":                     {".", "propagate/codec", "propagate/wire", "internal/base/retry"},
	"propagate/codec":               {"."},
	"propagate/reuse":               {".", "propagate", "propagate/codec", "propagate/wire"},
	"propagate/stripe":              {"."},
	"propagate/wire":                {".", "propagate/codec"},
	"nbd/kernel":                    {".", "nbd"},
	"internal/storage/users":        {".", "internal/api", "internal/base/shell"},
	"internal/storage/guests":       {".", "internal/base/shell"},
	"internal/compute/libvirt": {
		".", "fs/block/disk", "internal/api", "internal/api/caller", "internal/base/shell", "internal/storage/guests", "nbd",
	},
	"nbd/nbdtest":               {".", "nbd"},
	"net/vxlan":                 {"."},
	"net/filter":                {"."},
	"net/ddns":                  {"."},
	"net/uplink":                {".", "internal/base/share", "net/overlay", "net/relay", "net/vswitch"},
	"net/vswitch":               {".", "internal/base/invariant", "net/filter"},
	"net/offload":               {},
	"net/overlay":               {".", "internal/base/confine", "net/filter", "net/offload", "net/vswitch", "net/vxlan", "propagate/quicnet"},
	"net/relay":                 {"."},
	"internal/api":              {".", "internal/base/share", "internal/api/caller", "internal/base/invariant", "internal/api/job", "internal/base/retry", "internal/base/shell"},
	"internal/api/apitest":      {".", "internal/api"},
	"internal/api/job":          {".", "fs/block/disk", "internal/api/caller", "internal/base/wallclock"},
	"internal/storage/diskfile": {"."},
	"internal/storage/qemuimg":  {".", "internal/base/confine"},
	"internal/storage/upload":   {".", "fs/block/disk", "internal/api", "internal/base/share", "internal/storage/diskfile", "internal/storage/qemuimg"},
	"internal/cluster/charts":   {".", "fs/block/disk", "internal/api", "internal/api/caller", "internal/base/wallclock"},
	"fs/door":                   {"fs/blockdev"},
	"client":                    {"internal/api"},
	"internal/base/share":       {},
	"internal/base/confine":     {},
	"internal/bench":            {".", "nbd", "sim/wan"},
	"internal/base/retry":       {"."},
	"internal/cluster": {
		".", "consensus", "consensus/meta", "fs/block/disk", "internal/base/retry", "internal/base/shell", "internal/base/wallclock",
		"internal/cluster/callers", "internal/cluster/clusterfile", "internal/cluster/divergence", "internal/cluster/groups",
		"internal/cluster/leaders", "internal/cluster/leases", "internal/cluster/levels", "internal/cluster/logclient",
		"internal/cluster/reach", "internal/cluster/registration", "internal/cluster/view", "internal/cluster/voters",
		"propagate/quicnet", "propagate/quicnet/authority", "propagate/quicnet/raftnet", "internal/base/receipt",
		"internal/cluster/listing", "internal/cluster/trust",
	},
	"internal/cluster/peers":   {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/cluster", "internal/base/retry", "propagate/quicnet"},
	"internal/storage/catalog": {".", "consensus", "consensus/meta", "internal/base/retry", "internal/base/wallclock", "internal/storage/sums", "internal/base/receipt"},
	"internal/frontend/audit":  {".", "consensus", "consensus/meta", "internal/api", "internal/api/caller", "internal/base/wallclock"},
	"internal/storage/files":   {".", "consensus/meta", "fs/blockdev", "fs/file", "fs/fusefs", "internal/storage/catalog", "internal/base/retry", "internal/base/wallclock", "internal/storage/sums", "internal/base/receipt", "internal/base/failpoint"},
	"internal/control/health": {
		".", "consensus/meta", "fs/block", "internal/api", "internal/base/retry", "internal/base/shell", "internal/cluster",
		"internal/control", "internal/control/problem", "propagate/quicnet", "internal/cluster/listing",
	},
	"internal/compute/vmfile":    {".", "internal/api", "internal/base/userinput"},
	"vmm/screen":                 {"."},
	"internal/compute/seed":      {".", "consensus/meta", "internal/api", "internal/base/userinput", "vmm"},
	"internal/network":           {".", "consensus", "consensus/meta", "internal/api", "internal/api/caller", "internal/cluster", "internal/base/shell", "internal/base/userinput", "internal/base/wallclock", "net/ddns", "net/filter", "net/overlay", "net/relay", "net/uplink", "net/vswitch", "propagate/quicnet", "net/probe"},
	"internal/compute/lifecycle": {".", "consensus", "consensus/meta", "consensus/meta/schedules", "fs/blockdev", "internal/api", "internal/api/caller", "internal/cluster", "internal/cluster/peers", "internal/base/failpoint", "internal/api/job", "internal/network", "internal/storage/replica", "internal/storage/replica/core", "internal/base/retry", "internal/compute/seed", "internal/base/shell", "internal/base/wallclock", "nbd", "propagate/quicnet", "propagate/stripe", "vmm", "vmm/screen", "internal/cluster/placement", "vmm/schedule", "internal/storage/history", "internal/storage/history/rules", "internal/storage/users", "internal/control/family"},
	"internal/storage/volumes":   {".", "consensus/handoff", "consensus/meta", "fs/block", "fs/block/disk", "fs/blockdev", "fs/file", "fs/fusefs", "fs/volume", "internal/api", "internal/api/caller", "internal/api/job", "internal/base/retry", "internal/base/shell", "internal/base/wallclock", "internal/cluster", "internal/control/health", "internal/cluster/peers", "internal/control", "internal/control/problem", "internal/storage/catalog", "internal/storage/files", "internal/storage/guests", "internal/storage/history", "internal/storage/history/rules", "internal/storage/protection", "internal/storage/replica", "internal/storage/replica/core", "internal/storage/replica/table", "internal/storage/space", "internal/storage/space/budget", "internal/storage/space/plan", "internal/storage/users", "nbd", "propagate", "propagate/quicnet", "internal/base/failpoint", "internal/control/family", "internal/control/policy"},
	"internal/storage/mount":     {".", "consensus/meta", "fs/block/disk", "fs/fusefs", "internal/api", "internal/storage/catalog", "internal/storage/files", "internal/base/shell", "internal/storage/guests", "internal/storage/users", "internal/base/systemd"},
	"internal/frontend/failover": {
		".", "consensus/meta", "internal/api", "internal/api/job", "internal/base/order", "internal/base/retry", "internal/base/shell",
		"internal/cluster", "internal/cluster/verdict", "internal/control", "internal/storage/protection",
	},
	"internal/frontend/members": {
		".", "consensus/meta", "internal/api", "internal/cluster", "internal/base/shell", "propagate/quicnet/authority",
		"internal/compute/dependents", "internal/base/retry", "consensus/meta/accounts", "internal/api/job",
		"internal/base/wallclock", "internal/cluster/trust", "internal/control/health",
	},
	"internal/cluster/account":          {".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/api/caller", "internal/cluster", "internal/base/retry", "internal/base/shell", "internal/base/wallclock", "propagate/quicnet/authority"},
	"internal/frontend/guard":           {".", "internal/api", "internal/api/caller", "internal/compute/lifecycle", "internal/compute/seed", "nbd"},
	"internal/storage/space/plan":       {"."},
	"internal/storage/space/budget":     {".", "internal/storage/space/plan"},
	"internal/storage/space":            {".", "fs/block"},
	"internal/cluster/verdict":          {".", "consensus/meta"},
	"internal/storage/protection":       {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/base/order", "internal/base/retry", "internal/base/shell", "internal/base/wallclock", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy", "internal/control/problem", "internal/storage/guests", "internal/cluster/verdict"},
	"internal/storage/limits":           {".", "consensus/meta", "fs/blockdev", "internal/api", "internal/api/caller", "internal/base/shell", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy"},
	"internal/compute/drill":            {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/api/caller", "internal/backup", "internal/backup/blueprint", "internal/base/retry", "internal/base/userinput", "internal/base/wallclock", "internal/cluster", "internal/cluster/peers", "internal/control", "internal/network", "internal/storage/history", "internal/storage/history/rules"},
	"internal/compute/undelete":         {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/backup/blueprint", "internal/base/retry", "internal/cluster", "internal/control", "internal/network", "internal/storage/history", "internal/storage/history/rules", "internal/control/family"},
	"internal/storage/history":          {".", "consensus/meta", "fs/block", "internal/api", "internal/api/caller", "internal/base/retry", "internal/base/shell", "internal/base/userinput", "internal/base/wallclock", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy", "internal/control/problem", "internal/storage/history/rules", "internal/storage/replica", "internal/storage/space/budget", "internal/storage/space/plan"},
	"internal/storage/history/rules":    {".", "consensus/meta", "internal/base/shell"},
	"internal/backup/blueprint":         {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/api/caller", "internal/base/retry", "internal/cluster", "internal/network"},
	"internal/backup":                   {".", "consensus/meta", "consensus/meta/accounts", "consensus/meta/annex", "consensus/meta/schedules", "fs/block", "fs/file", "internal/api", "internal/api/caller", "internal/api/job", "internal/backup/archive", "internal/backup/blueprint", "internal/backup/target", "internal/base/failpoint", "internal/base/retry", "internal/base/shell", "internal/base/userinput", "internal/base/wallclock", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy", "internal/control/problem", "internal/network", "internal/storage/guests", "internal/storage/history/rules", "internal/storage/replica", "internal/storage/replica/transfer", "internal/storage/space/budget", "internal/storage/space/plan", "internal/storage/volumes", "propagate"},
	"internal/safeguard":                {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/backup", "internal/base/retry", "internal/base/shell", "internal/base/userinput", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy", "internal/storage/history", "internal/storage/history/rules", "internal/storage/limits", "internal/storage/protection"},
	"internal/backup/archive":           {".", "internal/backup/target", "internal/base/invariant"},
	"internal/backup/target":            {".", "internal/base/retry"},
	"internal/safeguard/safeguardtest":  {".", "internal/api", "internal/testkit"},
	"internal/backup/target/targettest": {"internal/testkit"},
	"net/probe":                         {},
	"internal/storage/scrub":            {".", "consensus/meta", "fs/block", "fs/block/disk", "internal/api", "internal/storage/replica", "internal/base/wallclock", "propagate/quicnet"},
	"internal/base/logging":             {},
	"internal/cluster/logtext":          {".", "consensus", "consensus/meta"},
	"internal/apicheck":                 {},
	"internal/testkit/evidence":         {"internal/base/shell"},
	"internal/cluster/ids":              {".", "consensus/meta", "internal/api", "internal/cluster"},
	"internal/storage/encryption": {
		".", "fs/block/disk", "internal/base/invariant", "internal/base/shell", "internal/base/userinput", "internal/cluster/listing",
	},
	"internal/storage/folder": {
		".", "fs/block", "fs/block/disk", "internal/api", "internal/base/shell", "internal/cluster", "internal/control/health",
		"internal/control/problem", "internal/storage/mount", "internal/storage/replica/facts", "internal/storage/volumes",
		"internal/storage/encryption",
	},
	"vmm":                                  {".", "consensus/meta", "consensus/meta/schedules", "vmm/schedule"},
	"internal/compute/dependents":          {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/cluster", "internal/base/shell", "internal/storage/replica"},
	"internal/cluster/placement":           {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/cluster", "internal/base/shell", "vmm", "vmm/schedule", "internal/cluster/verdict"},
	"vmm/schedule":                         {".", "consensus/meta", "consensus/meta/schedules", "internal/base/order"},
	"sim/days":                             {".", "consensus/meta", "consensus/meta/schedules", "vmm/schedule"},
	"internal/frontend/openstack":          {"internal/cluster", "internal/frontend/openstack/cloud", "internal/frontend/openstack/compute", "internal/frontend/openstack/identity", "internal/frontend/openstack/image", "internal/frontend/openstack/network", "internal/frontend/openstack/volume"},
	"internal/frontend/openstack/cloud":    {".", "consensus/meta", "consensus/meta/accounts", "consensus/meta/annex", "internal/api", "internal/cluster", "internal/api/caller", "internal/api/job", "internal/frontend/openstack/seq", "internal/base/retry", "internal/base/wallclock"},
	"internal/frontend/openstack/compute":  {"internal/cluster", "internal/base/shell", ".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/api/caller", "internal/api/job", "internal/frontend/openstack/cloud", "internal/frontend/openstack/image", "internal/frontend/openstack/network", "internal/frontend/openstack/seq", "internal/frontend/openstack/volume", "internal/base/userinput", "vmm"},
	"internal/frontend/openstack/identity": {".", "consensus/meta", "consensus/meta/accounts", "internal/api", "internal/frontend/openstack/cloud", "internal/frontend/openstack/seq"},
	"internal/frontend/openstack/image":    {".", "consensus/meta/annex", "internal/api", "internal/storage/diskfile", "internal/frontend/openstack/cloud", "internal/frontend/openstack/seq", "internal/storage/upload", "internal/base/share"},
	"internal/frontend/openstack/network":  {".", "consensus/meta", "internal/api", "internal/frontend/openstack/cloud", "internal/frontend/openstack/seq", "net/filter", "net/overlay"},
	"internal/frontend/openstack/seq":      {},
	"internal/frontend/openstack/volume":   {".", "internal/api", "internal/api/job", "internal/frontend/openstack/cloud", "internal/frontend/openstack/image", "internal/frontend/openstack/seq"},
	"internal/base/workdir":                {},
	"internal/frontend/page":               {},
	"internal/compute/notice":              {"."},
	"internal/compute/scheduler":           {".", "consensus/meta", "consensus/meta/schedules", "internal/api", "internal/api/caller", "internal/base/retry", "internal/base/shell", "internal/base/userinput", "internal/base/wallclock", "internal/cluster", "internal/cluster/placement", "internal/compute/dependents", "internal/compute/notice", "internal/control/problem", "internal/network", "vmm", "vmm/schedule"},
	"vmm/qemu":                             {".", "consensus/meta", "internal/base/shell", "internal/base/confine", "vmm"},
	"internal/host":                        {"*", "internal/base/logging", "internal/cluster/logtext", "internal/base/systemd"},
	"e2e":                                  {"*"},
	"e2e/demo":                             {"e2e", "internal/api"},
	"e2e/loopback":                         {},
	"sim/wan":                              {"."},
	"cmd/scstore":                          {"cmd/scstore/internal/cli", "cmd/scstore/internal/cluster", "cmd/scstore/internal/flags", "cmd/scstore/internal/monitor", "cmd/scstore/internal/networks", "cmd/scstore/internal/policies", "cmd/scstore/internal/serve", "cmd/scstore/internal/vms", "cmd/scstore/internal/volumes", "internal/base/retry", "internal/base/workdir"},
	"propagate/quicnet/authority":          {".", "fs/block/disk", "internal/base/shell", "internal/base/failpoint"},
	"propagate/quicnet":                    {".", "internal/base/invariant", "internal/base/wallclock", "propagate/quicnet/authority"},
	"propagate/quicnet/raftnet":            {".", "propagate/quicnet", "propagate/quicnet/authority"},
	"consensus/consensustest":              {".", "consensus"},
	"internal/storage/replica":             {".", "consensus", "consensus/handoff", "consensus/meta", "fs/block", "fs/block/disk", "fs/blockdev", "fs/volume", "internal/base/failpoint", "internal/base/invariant", "internal/base/order", "internal/base/retry", "internal/base/wallclock", "internal/cluster/verdict", "internal/storage/replica/core", "internal/storage/replica/device", "internal/storage/replica/facts", "internal/storage/replica/lease", "internal/storage/replica/message", "internal/storage/replica/move", "internal/storage/replica/owner", "internal/storage/replica/propose", "internal/storage/replica/protocol", "internal/storage/replica/readers", "internal/storage/replica/stock", "internal/storage/replica/table", "internal/storage/replica/trace", "internal/storage/replica/transfer", "internal/storage/space/budget", "internal/storage/space/plan", "propagate", "propagate/quicnet", "propagate/reuse", "propagate/wire"},
	"internal/storage/replica/core":        {".", "consensus/handoff", "consensus/meta", "internal/base/order", "internal/storage/space/plan"},
	"internal/storage/replica/protocol":    {".", "consensus/meta", "internal/base/invariant", "internal/base/order", "internal/base/retry", "internal/storage/replica/core"},
	"internal/storage/replica/owner":       {".", "consensus/meta", "fs/volume", "internal/storage/replica/core", "internal/storage/replica/message", "internal/storage/replica/protocol", "propagate", "propagate/codec", "propagate/quicnet"},
	"internal/storage/replica/device":      {".", "consensus/handoff", "fs/blockdev", "fs/volume", "internal/base/failpoint", "internal/storage/replica/message", "internal/storage/replica/trace", "internal/storage/replica/transfer", "internal/storage/space/budget", "propagate/quicnet"},
	"internal/storage/replica/readers":     {".", "consensus/meta", "internal/storage/replica/core", "internal/storage/replica/protocol"},
	"internal/storage/replica/facts":       {".", "consensus/meta", "fs/block", "fs/block/disk", "internal/storage/replica/core", "internal/storage/replica/table"},
	"internal/storage/replica/lease":       {".", "consensus/meta", "internal/base/invariant", "internal/storage/replica/core"},
	"internal/storage/replica/message":     {".", "consensus/meta", "internal/storage/replica/core", "internal/storage/replica/protocol", "propagate/codec"},
	"internal/storage/replica/move": {
		".", "consensus/handoff", "consensus/meta", "internal/base/failpoint", "internal/api/job", "internal/storage/replica/core",
		"internal/storage/replica/message", "internal/base/retry", "internal/base/wallclock", "propagate/quicnet",
		"internal/cluster/verdict", "internal/base/order",
	},
	"internal/storage/replica/stock":    {".", "consensus/meta", "fs/block", "internal/storage/replica/table", "internal/storage/replica/transfer", "propagate", "propagate/quicnet", "propagate/reuse", "propagate/wire"},
	"internal/storage/replica/table":    {".", "fs/block", "fs/volume", "propagate"},
	"internal/storage/replica/trace":    {"."},
	"internal/storage/replica/propose":  {".", "consensus/meta", "internal/base/retry"},
	"internal/storage/replica/transfer": {".", "fs/block", "fs/volume", "internal/storage/replica/message", "internal/storage/replica/table", "propagate", "propagate/codec", "propagate/quicnet", "propagate/wire", "internal/base/order", "internal/storage/replica/trace"},
	"sim":                               {".", "consensus/handoff", "consensus/meta", "consensus/meta/schedules", "internal/cluster/verdict", "internal/storage/replica/core", "internal/storage/replica/protocol", "internal/storage/space/plan", "propagate", "propagate/wire", "vmm", "vmm/schedule"},

	// The control loop, and what its tasks share.
	"internal/control":             {".", "consensus", "consensus/meta", "internal/base/retry", "internal/cluster", "internal/control/problem"},
	"internal/control/controltest": {".", "consensus", "consensus/meta", "internal/api", "internal/cluster", "internal/control", "internal/control/family", "internal/control/policy", "internal/control/problem"},
	"internal/control/family":      {".", "consensus/meta", "internal/api", "internal/api/caller", "internal/cluster", "internal/control"},
	"internal/control/policy":      {".", "consensus/meta", "internal/base/shell", "internal/cluster", "internal/control", "internal/control/family"},
	"internal/control/problem":     {"internal/api"},

	// The parts of this host's membership.
	"internal/cluster/callers":     {"consensus/meta"},
	"internal/cluster/clusterfile": {".", "consensus", "consensus/meta", "fs/block/disk", "internal/cluster/groups"},
	"internal/cluster/divergence":  {".", "consensus", "consensus/meta", "internal/cluster/groups", "internal/cluster/view", "propagate/quicnet"},
	"internal/cluster/groups":      {".", "consensus", "consensus/meta"},
	"internal/cluster/leaders":     {".", "consensus", "consensus/meta", "internal/base/order", "internal/cluster/groups", "internal/cluster/view", "propagate/quicnet"},
	"internal/cluster/leases":      {"consensus", "consensus/meta", "internal/cluster/groups"},
	"internal/cluster/levels":      {".", "consensus/meta", "internal/base/retry", "internal/cluster/listing"},
	"internal/cluster/listing":     {"consensus/meta", "propagate/quicnet/authority"},
	"internal/cluster/trust": {
		".", "consensus/meta", "internal/base/failpoint", "internal/base/order", "internal/base/retry",
		"internal/cluster/clusterfile", "internal/cluster/listing", "internal/cluster/reach", "internal/cluster/view",
		"propagate/quicnet", "propagate/quicnet/authority",
	},
	"internal/cluster/logclient":    {".", "consensus", "consensus/meta", "internal/base/retry", "internal/cluster/callers", "internal/cluster/groups", "internal/base/receipt"},
	"internal/cluster/reach":        {".", "consensus/meta", "internal/cluster/view", "propagate/quicnet"},
	"internal/cluster/registration": {".", "consensus/meta", "internal/base/shell", "internal/cluster/clusterfile", "internal/cluster/groups", "internal/cluster/view", "propagate/quicnet"},
	"internal/cluster/view": {
		".", "consensus/meta", "internal/base/order", "internal/cluster/clusterfile", "internal/cluster/groups", "propagate/quicnet",
		"internal/cluster/listing", "propagate/quicnet/authority",
	},
	"internal/cluster/voters": {".", "consensus", "consensus/meta", "internal/base/order", "internal/base/retry", "internal/cluster/clusterfile", "internal/cluster/groups", "internal/cluster/view"},

	// The command line, by subject.
	"cmd/scstore/internal/cli":       {".", "internal/api", "internal/base/retry", "internal/base/shell", "internal/base/userinput"},
	"cmd/scstore/internal/cluster":   {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/show", "internal/api", "internal/base/shell", "internal/host"},
	"cmd/scstore/internal/flags":     {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/show", "internal/api", "internal/base/userinput", "internal/base/wallclock"},
	"cmd/scstore/internal/imagefile": {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/show", "internal/api", "internal/base/shell", "internal/compute/vmfile", "internal/storage/diskfile", "internal/storage/qemuimg", "nbd", "vmm"},
	"cmd/scstore/internal/monitor":   {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/show", "internal/api", "internal/bench", "internal/cluster/logtext", "internal/host"},
	"cmd/scstore/internal/networks":  {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/show", "internal/api", "internal/base/shell", "internal/base/userinput", "internal/compute/libvirt"},
	"cmd/scstore/internal/policies":  {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/show", "internal/api", "internal/base/shell", "internal/base/userinput"},
	"cmd/scstore/internal/serve": {
		".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "internal/api", "internal/base/logging", "internal/base/shell",
		"internal/base/userinput", "internal/host", "fs/block/disk", "internal/storage/encryption",
	},
	"cmd/scstore/internal/show":    {".", "cmd/scstore/internal/cli", "internal/api", "internal/base/shell", "internal/base/userinput"},
	"cmd/scstore/internal/vms":     {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/imagefile", "cmd/scstore/internal/show", "cmd/scstore/internal/volumes", "internal/api", "internal/base/shell", "internal/base/userinput", "internal/compute/vmfile", "sim/days"},
	"cmd/scstore/internal/volumes": {".", "cmd/scstore/internal/cli", "cmd/scstore/internal/flags", "cmd/scstore/internal/imagefile", "cmd/scstore/internal/show", "internal/api", "internal/base/retry", "internal/base/shell", "internal/compute/libvirt", "internal/storage/users", "nbd/kernel", "internal/storage/folder"},

	// The subjects of the replicated state. None imports another.
	"consensus/meta/internal/subject": {".", "internal/base/invariant"},
	"consensus/meta/accounts":         {".", "consensus/meta/internal/subject"},
	"consensus/meta/settings":         {".", "consensus/meta/internal/subject"},
	"consensus/meta/annex":            {".", "consensus/meta/internal/subject"},
	"consensus/meta/machines":         {".", "consensus/meta/internal/subject"},
	"consensus/meta/members":          {".", "consensus/meta/internal/subject"},
	"consensus/meta/names":            {".", "consensus/meta/internal/subject"},
	"consensus/meta/networks":         {".", "consensus/meta/internal/subject", "internal/base/invariant"},
	"consensus/meta/schedules":        {".", "consensus/meta/internal/subject"},
	"consensus/meta/volumes":          {".", "consensus/meta/internal/subject", "internal/base/invariant"},
}

// libraries names the packages that may import each library outside of tests; "*"
// means all of them. A library has one owner unless it is plumbing.
var libraries = map[string][]string{
	"github.com/HdrHistogram/hdrhistogram-go": {"internal/bench"},
	"github.com/cenkalti/backoff":             {"internal/base/retry"},
	"github.com/cilium/ebpf":                  {"net/overlay"},
	"github.com/coreos/go-systemd":            {"internal/host"},
	"github.com/dgraph-io/badger":             {"fs/block"},
	"github.com/coder/websocket":              {"internal/api", "internal/frontend/openstack/compute"},
	"github.com/prometheus/procfs":            {"internal/cluster/charts", "internal/storage/encryption", "vmm/qemu"},
	"github.com/docker/go-units":              {"sim/days", "cmd/scstore/internal/show"},
	"github.com/gofrs/flock":                  {"internal/storage/folder"},
	"github.com/google/gopacket":              {"net/probe", "net/vswitch", "net/vxlan"},
	"github.com/insomniacslk/dhcp":            {"net/vswitch"},
	"github.com/miekg/dns":                    {"net/ddns", "net/uplink", "net/vswitch"},
	"github.com/google/nftables":              {"net/uplink"},
	"gvisor.dev/gvisor":                       {"net/uplink"},
	"github.com/pires/go-proxyproto":          {"net/relay"},
	"github.com/pierrec/lz4":                  {"internal/storage/diskfile", "propagate/codec", "propagate/stripe"},
	"github.com/hanwen/go-fuse":               {"e2e/loopback", "fs/fusefs", "fs/fusefs/internal/connection"},
	"github.com/hashicorp/golang-lru":         {"fs/volume", "internal/cluster/account", "internal/backup/archive"},
	"github.com/kdomanski/iso9660":            {"internal/compute/seed"},
	"github.com/klauspost/compress":           {"internal/storage/diskfile", "propagate/codec", "internal/backup/archive"},
	"github.com/mikelolasagasti/xz":           {"internal/storage/diskfile"},
	"github.com/lni/dragonboat":               {"consensus", "consensus/consensustest", "propagate/quicnet/raftnet"},
	"github.com/prometheus/client_golang":     {"consensus", "fs/block", "fs/volume", "internal/api", "internal/cluster", "internal/control/health", "internal/control", "internal/host", "internal/storage/history", "internal/storage/limits", "internal/storage/protection", "internal/compute/lifecycle", "internal/network", "internal/storage/replica", "internal/compute/scheduler", "nbd", "net/overlay", "propagate/quicnet", "propagate/quicnet/raftnet", "internal/backup", "internal/control/problem"},
	"github.com/quic-go/quic-go":              {"propagate/quicnet"},
	"google.golang.org/protobuf":              {"propagate/quicnet/raftnet"},
	"github.com/lni/vfs":                      {"consensus"},
	"github.com/santhosh-tekuri/jsonschema":   {"internal/api/apitest"},
	"github.com/schollz/progressbar":          {"cmd/scstore/internal/show"},
	"github.com/spf13/cobra":                  {"cmd/scstore", "cmd/scstore/internal/cli", "cmd/scstore/internal/cluster", "cmd/scstore/internal/flags", "cmd/scstore/internal/imagefile", "cmd/scstore/internal/monitor", "cmd/scstore/internal/networks", "cmd/scstore/internal/policies", "cmd/scstore/internal/serve", "cmd/scstore/internal/vms", "cmd/scstore/internal/volumes"},
	"github.com/spf13/pflag":                  {"cmd/scstore/internal/cli", "cmd/scstore/internal/cluster", "cmd/scstore/internal/flags", "cmd/scstore/internal/serve", "cmd/scstore/internal/vms"},
	"github.com/tidwall/btree":                {"consensus/meta/names", "fs/block", "fs/volume"},
	"github.com/vishvananda/netlink":          {"nbd/kernel", "net/overlay", "sim/wan", "net/uplink"},
	"go.yaml.in/yaml":                         {"cmd/scstore/internal/serve"},
	"golang.org/x/crypto":                     {"internal/cluster/account", "internal/frontend/openstack/compute", "internal/base/userinput", "propagate/quicnet", "internal/backup/archive"},
	"github.com/minio/minio-go":               {"internal/backup/target", "internal/backup/target/targettest"},
	"golang.org/x/net":                        {"propagate/quicnet"},
	"golang.org/x/sync":                       {"*"},
	"golang.org/x/sys":                        {"*"}, // files named *_linux.go only
	"golang.org/x/exp":                        {"internal/apicheck"},
	"golang.org/x/tools":                      {"internal/apicheck"},
	"golang.org/x/term":                       {"cmd/scstore/internal/cli", "cmd/scstore/internal/monitor", "cmd/scstore/internal/show", "cmd/scstore/internal/vms"},
	"golang.org/x/time": {
		"fs/block", "fs/blockdev", "internal/storage/scrub", "nbd", "propagate/quicnet", "propagate/quicnet/raftnet",
		"internal/frontend/audit", "net/overlay", "internal/backup/target", "internal/storage/replica", "internal/storage/volumes",
		"internal/storage/replica/device",
	},
}

// everywhere is the package that all others may import, because any of them words messages.
const everywhere = "internal/base/plural"

func TestLayers_ImportsPointInward(t *testing.T) {
	for _, f := range goFiles(t) {
		allowed, placed := layers[f.pkg]
		if !placed {
			t.Errorf("%s: package %s is not in the layer table; place it there", f.path, f.pkg)
			continue
		}
		if f.test {
			continue
		}
		for _, imported := range f.imports {
			if pkg, inside := ours(imported); inside {
				if !slices.Contains(allowed, pkg) && !slices.Contains(allowed, "*") && pkg != everywhere {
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

// TestLayers_StorageDoesNotKnowCompute follows imports through other packages too. What storage and backups need from a
// VM comes through interfaces that they define.
func TestLayers_StorageDoesNotKnowCompute(t *testing.T) {
	imports := map[string][]string{}
	for _, f := range goFiles(t) {
		for _, imported := range f.imports {
			if pkg, inside := ours(imported); inside && !f.test {
				imports[f.pkg] = append(imports[f.pkg], pkg)
			}
		}
	}
	seen := map[string]bool{}
	var follow func(path []string)
	follow = func(path []string) {
		pkg := path[len(path)-1]
		if seen[pkg] {
			return
		}
		seen[pkg] = true
		if within(pkg, "internal/compute") || within(pkg, "vmm") {
			t.Errorf("storage reaches compute: %s", strings.Join(path, " imports "))
		}
		for _, next := range imports[pkg] {
			follow(append(slices.Clone(path), next))
		}
	}
	for pkg := range imports {
		if within(pkg, "internal/storage") || within(pkg, "internal/backup") {
			follow([]string{pkg})
		}
	}
	if !seen["fs/block"] {
		t.Error("the test has not followed the imports of storage")
	}
}

// levels orders the top folders, from the lowest up. A folder imports only those of lower levels, so a reader who knows one level
// needs nothing from above it.
var levels = [][]string{
	{"."},
	{"internal/base"},
	{"fs", "internal/testkit"},
	{"nbd", "consensus"},
	{"propagate", "vmm"},
	{"net", "internal/api"},
	{"internal/cluster", "client"},
	{"internal/control"},
	{"internal/storage", "internal/network"},
	{"internal/backup"},
	{"internal/compute", "internal/safeguard"},
	{"internal/frontend"},
	{"internal/host", "sim"},
	{"internal/bench"},
	{"cmd", "e2e", "internal/testrun", "internal/apicheck"},
}

func TestLayers_NoImportBetweenTopFoldersRunsUpward(t *testing.T) {
	place := func(pkg string) (folder string, level int) {
		for level, folders := range levels {
			if i := slices.IndexFunc(folders, func(f string) bool { return within(pkg, f) }); i >= 0 {
				return folders[i], level
			}
		}
		t.Fatalf("package %s is in no folder of the levels", pkg)
		return "", 0
	}
	for _, f := range goFiles(t) {
		own, level := place(f.pkg)
		for _, imported := range f.imports {
			pkg, inside := ours(imported)
			if !inside || f.test {
				continue
			}
			if other, otherLevel := place(pkg); other != own && otherLevel >= level {
				t.Errorf("%s imports %s, and %s is not below %s", f.path, pkg, other, own)
			}
		}
	}
}

// within reports whether a package is in a folder or below it.
func within(pkg, folder string) bool { return pkg == folder || strings.HasPrefix(pkg, folder+"/") }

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
