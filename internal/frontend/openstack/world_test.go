package openstack_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/host"
	"scstore/internal/testkit"
)

const password = "of a test"

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must returns the result of a step that prepares a test.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// world is a real host with the API, and a client on its local socket.
type world struct {
	*api.Client
	t      testing.TB
	o      host.Options
	url    string
	secure api.Addr
	stop   func()
	admin  user

	stopGuests func() // of the whole cluster
}

func newWorld(t testing.TB) *world {
	t.Helper()
	w := newHost(t, host.Options{Site: "ams", Name: "a"})
	w.stopGuests = sync.OnceFunc(func() {
		for _, vm := range must(w.VMs(context.Background())) { // VMs outlive their host
			if vm.State != api.VMStopped {
				must(w.StopVM(context.Background(), vm.Name, true))
			}
		}
	})
	t.Cleanup(w.stopGuests)
	must(w.CreateProject(t.Context(), api.SetProject{Name: "admin"}))
	must(w.AddUser(t.Context(), api.AddUser{Name: "admin", Password: password, Role: scstore.RoleAdmin}))
	w.admin = w.login("admin", "admin")
	w.admin.do("POST /compute/v2.1/flavors", `{"flavor": {"id": "nano", "name": "nano", "vcpus": 1, "ram": 64, "disk": 1}}`)
	return w
}

func newHost(t testing.TB, o host.Options) *world {
	o.Version, o.Listen, o.OpenStack, o.APITLS, o.NBDTLS = "test", "127.0.0.1:0", "127.0.0.1:0", "https://127.0.0.1:0", "nbds://127.0.0.1:0"
	o.Dir = must(os.MkdirTemp("", "scs")) //nolint:usetesting // TempDir is too long for sockets
	w := &world{t: t, o: o}
	w.start()
	t.Cleanup(func() {
		w.stop()
		check(t, os.RemoveAll(w.o.Dir))
	})
	return w
}

// join adds a host to the cluster.
func (w *world) join(site, name string) *world {
	other := newHost(w.t, host.Options{Name: name, Join: must(w.NewToken(w.t.Context(), api.NewToken{Site: site})).Text})
	other.o.Join = ""
	w.t.Cleanup(w.stopGuests) // while there is a majority
	testkit.Eventually(w.t, name+" is active", func() bool {
		return slices.ContainsFunc(must(w.Cluster(w.t.Context())).Hosts, func(h api.Peer) bool { return h.Name == name && h.State == "active" })
	})
	return other
}

// at returns the same user as a client of another host, once that host knows the user.
func (u user) at(w *world) user {
	u.world = w
	testkit.Eventually(u.t, w.o.Name+" takes the token", func() bool { return u.try("GET "+servers, "").status == http.StatusOK })
	return u
}

func (w *world) start() {
	h := must(host.Open(w.t.Context(), w.o))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- h.Serve(ctx) }()
	local, _ := h.Addrs()
	w.Client, w.url = api.NewClient(local), "https://"+h.OpenStackAddr().Address
	w.Limit, w.secure = 2*time.Minute, h.SecureAddrs()[0]
	w.stop = sync.OnceFunc(func() {
		w.Close()
		cancel()
		check(w.t, errors.Join(<-ended, h.Close()))
	})
}

// user is a client with a token.
type user struct {
	*world
	token, project  string
	versions, agent string // of its requests; may be empty
}

// member makes a project with a user of the same name.
func (w *world) member(name string) user {
	must(w.CreateProject(w.t.Context(), api.SetProject{Name: name}))
	must(w.AddUser(w.t.Context(), api.AddUser{Name: name, Password: password, Project: name, Role: scstore.RoleOperator}))
	return w.login(name, name)
}

const loginBody = `{"auth": {"identity": {"methods": ["password"], "password": {"user": {"name": %q, "password": %q}}}, "scope": {"project": {"name": %q}}}}`

func (w *world) login(name, project string) user {
	a := user{world: w}.do("POST /v3/auth/tokens", loginBody, name, password, project)
	return user{world: w, token: a.header.Get("X-Subject-Token"), project: a.at("token.project.id")}
}

type answer struct {
	status int
	header http.Header
	body   string
}

// at returns the value at a path such as servers.0.id; empty if there is none.
func (a answer) at(path string) string {
	var v any
	_ = json.Unmarshal([]byte(a.body), &v)
	for key := range strings.SplitSeq(path, ".") {
		list, _ := v.([]any)
		object, _ := v.(map[string]any)
		if i, err := strconv.Atoi(key); key == "#" {
			v = len(list)
		} else if v = object[key]; err == nil && i < len(list) {
			v = list[i]
		}
	}
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

var transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, MaxIdleConnsPerHost: 16}

// try sends a request such as "GET /v3/projects". Its body is a format if there are arguments.
func (u user) try(request, body string, args ...any) answer {
	if len(args) > 0 {
		body = fmt.Sprintf(body, args...)
	}
	method, path, _ := strings.Cut(request, " ")
	r := must(http.NewRequestWithContext(u.t.Context(), method, u.url+path, strings.NewReader(body)))
	r.Header = http.Header{"X-Auth-Token": {u.token}, "X-Subject-Token": {u.token}, "Openstack-Api-Version": {cmp.Or(u.versions, "compute 2.60, volume 3.60")}, "User-Agent": {u.agent}}
	got := must(transport.RoundTrip(r))
	defer got.Body.Close()
	return answer{got.StatusCode, got.Header, string(must(io.ReadAll(got.Body)))}
}

// do is try for a request that must succeed.
func (u user) do(request, body string, args ...any) answer {
	u.t.Helper()
	a := u.try(request, body, args...)
	if a.status >= 400 {
		u.t.Fatalf("%s: %d %s", request, a.status, a.body)
	}
	return a
}

func (u user) get(path string) answer { u.t.Helper(); return u.do("GET "+path, "") }

// make creates an object, and returns its id.
func (u user) make(path, key, body string, args ...any) string {
	u.t.Helper()
	return u.do("POST "+path, `{"`+key+`": {`+body+`}}`, args...).at(key + ".id")
}

// await waits until a value of an answer is as wanted.
func (u user) await(path, at, want string) {
	u.t.Helper()
	var a answer
	testkit.Wait{Explain: func() { u.t.Log(a.body) }}.Until(u.t, fmt.Sprintf("%s of %s is %q", at, path, want), func() bool {
		a = u.try("GET "+path, "")
		return a.at(at) == want
	})
}

// The beginnings of paths.
const (
	servers = "/compute/v2.1/servers"
	images  = "/image/v2/images"
	volumes = "/volume/v3/volumes"
	neutron = "/network/v2.0"
)

// halting is a disk whose guest does nothing.
var halting = "\xfa\xf4\xeb\xfd" + strings.Repeat("\x00", 506) + "\x55\xaa"

func (u user) image(name string) string {
	id := u.do("POST "+images, `{"name": %q, "disk_format": "raw", "os_shutdown_timeout": "0", "hw_disk_bus": "scsi"}`, name).at("id")
	u.do("PUT "+images+"/"+id+"/file", halting)
	return id
}

func (u user) network(name, cidr string) (network, subnet string) {
	network = u.make(neutron+"/networks", "network", `"name": %q`, name)
	return network, u.make(neutron+"/subnets", "subnet", `"name": %q, "network_id": %q, "cidr": %q`, name, network, cidr)
}

// server returns the id of a server that runs.
func (u user) server(name, image, more string, args ...any) string {
	u.t.Helper()
	id := u.make(servers, "server", `"name": %q, "imageRef": %q, "flavorRef": "nano"`+more, append([]any{name, image}, args...)...)
	u.await(servers+"/"+id, "server.status", "ACTIVE")
	return id
}
