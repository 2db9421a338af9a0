package page

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"scstore/internal/api"
)

const (
	betweenHosts = "hosts send it to each other"
	onTheHost    = "it sets up programs or paths on one host, which takes a shell there anyway"
)

// withoutAction says for each endpoint that changes something why the page does not offer it.
var withoutAction = map[string]string{
	"POST /v1/copies":                     betweenHosts,
	"POST /v1/demand":                     betweenHosts,
	"POST /v1/files/{id}/claim":           betweenHosts,
	"POST /v1/files/{id}/publish":         betweenHosts,
	"POST /v1/uses/disconnect":            betweenHosts,
	"POST /v1/fit":                        betweenHosts,
	"POST /v1/backup/targets/{name}/test": betweenHosts,

	"POST /v1/volumes/{name}/placement/preview": "it changes nothing, and the dialog of a placement shows the present one",
	"POST /v1/volumes/{name}/rename/preview":    "it changes nothing, and the page shows the warnings of the rename",
	"POST /v1/images/{name}/rename/preview":     "it changes nothing, and the page shows the warnings of the rename",

	"PUT /v1/libvirt":                         onTheHost,
	"POST /v1/libvirt/offers":                 onTheHost,
	"POST /v1/libvirt/hook":                   onTheHost,
	"PUT /v1/mounts/{dir}":                    onTheHost,
	"DELETE /v1/mounts/{dir}":                 onTheHost,
	"PUT /v1/networks/{name}/ports/{port}":    onTheHost,
	"DELETE /v1/networks/{name}/ports/{port}": onTheHost,

	"POST /v1/announcements":                 "it is a step of a migration that another platform carries out",
	"DELETE /v1/volumes/{name}/announcement": "it is a step of a migration that another platform carries out",
	"POST /v1/snapshots":                     "it is for the disks of another platform's VM; the page takes snapshots of whole VMs",
	"PUT /v1/images/{name}/data":             "it takes the frames of the command; the page uploads the file itself",
	"POST /v1/users/{name}/certificate":      "the private key has to be created on the NBD client",
	"POST /v1/evacuate":                      "the page drains a host, or migrates the VMs that are selected",
	"POST /v1/failback":                      "rare and never urgent; the page migrates the VMs that are selected",
	"POST /v1/authority/replace":             "it would end the browser's trust in the page halfway",
	"POST /v1/gc":                            "hosts reuse freed space by themselves, and it ends restore points without a dry run",
	"POST /v1/scrub":                         "hosts scrub on a schedule, and the overview shows what they find",
	"POST /v1/backup/remove":                 "policies expire backups; deleting the last resort by hand is left to the command",

	"POST /v1/backup/targets/{name}":      "rare: new credentials, certificates and Object Lock for a target",
	"DELETE /v1/sites/{name}":             "rare: a site without hosts does no harm",
	"DELETE /v1/volumes/{name}/placement": "rare: it can delete copies, and has no dry run; the page sets placements explicitly",
	"POST /v1/volumes/{name}/flatten":     "rare: it only matters before the base of a clone is removed",
	"PUT /v1/networks/{name}/routing":     "rare: peerings and static routes are designed once",
	"POST /v1/schedule/rules":             "rare: affinity rules are designed once; the page shows and applies the plan",
	"POST /v1/limits":                     "rare: I/O limits are set once, usually for a project",
}

// requestedRoutes returns the routes to which the modules send requests. It reports those that do not exist.
func requestedRoutes(t *testing.T) map[string]bool {
	routes, asked := http.NewServeMux(), map[string]bool{}
	for _, endpoint := range api.Endpoints() {
		routes.Handle(endpoint.Route, http.NotFoundHandler())
	}
	requests := regexp.MustCompile(`(?:[^.\w](get|job|beginJob|upload)\(|call\('(\w+)', )(?:path)?['` + "`" +
		`]((?:[\w/-]|\$\{[^{}]*\})+)['?` + "`]")
	modules(t, func(name, text string) {
		for _, m := range requests.FindAllStringSubmatch(text, -1) {
			method := map[string]string{"get": "GET", "job": "POST", "beginJob": "POST", "upload": "PUT", "": m[2]}[m[1]]
			to := "/v1/" + regexp.MustCompile(`\$\{.*?\}`).ReplaceAllString(m[3], "x")
			_, route := routes.Handler(httptest.NewRequest(method, to, nil))
			if asked[route] = true; route == "" {
				t.Errorf("%s asks for %s %s, which does not exist", name, method, to)
			}
		}
	})
	return asked
}

func TestEndpoints_EachChangeHasAnActionOrAReason(t *testing.T) {
	asked, offered, excused := requestedRoutes(t), 0, 0
	for _, e := range api.Endpoints() {
		switch reason := withoutAction[e.Route]; {
		case strings.HasPrefix(e.Route, http.MethodGet):
		case asked[e.Route] == (reason != ""):
			t.Errorf("%s needs either an action on the page or a reason in withoutAction", e.Route)
		case reason == "":
			offered++
		default:
			excused++
		}
	}
	if t.Logf("%d endpoints have an action, and %d have a reason", offered, excused); excused != len(withoutAction) {
		t.Error("withoutAction has a route that does not exist")
	}
}

// An action that nothing imports has no button, and would still count above.
func TestModules_ExportOnlyWhatIsImported(t *testing.T) {
	imported := map[string]bool{}
	modules(t, func(_, text string) {
		for _, m := range regexp.MustCompile(`import \{ (.*) \}`).FindAllStringSubmatch(text, -1) {
			for symbol := range strings.SplitSeq(m[1], ", ") {
				imported[symbol] = true
			}
		}
	})
	modules(t, func(name, text string) {
		for _, m := range regexp.MustCompile(`export (?:const|class|(?:async )?function\*?) (\w+)`).FindAllStringSubmatch(text, -1) {
			if !imported[m[1]] {
				t.Errorf("%s exports %s, which no module imports", name, m[1])
			}
		}
	})
}
