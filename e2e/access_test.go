package e2e_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// secret is in all content of the project prod. Somebody has got at the content if an answer has it.
const secret = "the-secret-of-prod"

// nobody is a local user without any rights.
const nobody = 65534

// vault is a host with one of each kind of content in the project prod. No folder of the test keeps other users from it.
type vault struct {
	*e2e.Server
	home  string // has the data directory, the backup target, and what commands have written
	mount string
	api   string // its address with TLS
}

// talkingSector is a boot sector that prints a text on the serial console, and halts.
func talkingSector(text string) []byte {
	const program = "\xba\xf8\x03" + // mov dx, 0x3f8
		"\xbe\x15\x7c" + // mov si, text
		"\x31\xc0\x8e\xd8" + // xor ax, ax; mov ds, ax
		"\xac\x08\xc0\x74\x03" + // lodsb; or al, al; jz halt
		"\xee\xeb\xf8" + // out dx, al; jmp back to lodsb
		"\xf4\xeb\xfd" // halt: hlt; jmp halt
	sector := make([]byte, 512*kib)
	copy(sector, program+text+"\r\n")
	copy(sector[510:], "\x55\xaa")
	return sector
}

func newVault(t *testing.T) *vault {
	v := &vault{home: fusefstest.Folder(t, ""), mount: fusefstest.Folder(t, "")}
	v.Server = serve(t, v.path("data"), "--api", "https://127.0.0.1:0", "--nbd", "nbds://127.0.0.1:0")
	v.api = ask[api.Status](t, v.Server, "status").APITLS
	inputs := t.TempDir()
	image, userData := filepath.Join(inputs, "image"), filepath.Join(inputs, "user-data")
	check(t, os.WriteFile(image, talkingSector(secret), 0o600))
	check(t, os.WriteFile(userData, []byte("#cloud-config\npassword: "+secret+"\n"), 0o600))
	for _, line := range []string{
		"project create prod", "project create other", "image import " + image + " prod/image",
		"volume create prod/disk --from prod/image", "volume snapshot prod/disk@one",
		"vm create prod/vm --image prod/image --memory 32M --user-data " + userData, "vm start prod/vm",
		"backup target add nas " + v.path("target") + " --key-file " + v.path("backup.key"), "backup now prod/disk --to nas",
		"backup restore prod/disk --from nas --as prod/restored",
		"volume export prod/disk " + v.path("volume.raw"), "image export prod/image " + v.path("image.raw"),
		"mount " + v.mount,
	} {
		run(t, v.Server, strings.Fields(line)...)
	}
	t.Cleanup(func() {
		_, err := v.Run(context.Background(), "vm", "stop", "prod/vm", "--force") // the test's own context has ended
		check(t, err)
		_ = syscall.Unmount(v.mount, syscall.MNT_DETACH)
	})
	testkit.Eventually(t, "the guest has printed the secret", func() bool { return strings.Contains(account{vault: v}.console(t), secret) })
	return v
}

func (v *vault) path(name string) string { return filepath.Join(v.home, name) }

// account is a user of the API with TLS, or without a token that of the host's own socket.
type account struct {
	*vault
	name, token, certificate string
	inProd                   scstore.Role // the role that counts in the project prod
}

// addAccount adds a user with a role in a project, or in the cluster if project is empty.
func (v *vault) addAccount(t *testing.T, role scstore.Role, project string) account {
	a := account{vault: v, name: role.String() + "-of-cluster", certificate: filepath.Join(t.TempDir(), "certificate")}
	where := []string{"--cluster"}
	if project != "" {
		a.name, where = role.String()+"-of-"+project, []string{"--project", project}
	}
	if project != "other" && role != scstore.RoleMonitor {
		a.inProd = role
	}
	run(t, v.Server, append([]string{"user", "add", a.name, "--no-password", "--role", role.String()}, where...)...)
	run(t, v.Server, "nbd", "certificate", a.name, a.certificate)
	a.token = strings.TrimSpace(run(t, v.Server, "token", "new", a.name))
	return a
}

func (a account) argv(line string) []string {
	if a.token == "" {
		return append([]string{program, "--host", "unix:" + a.path("data/api.sock")}, strings.Fields(line)...)
	}
	return append([]string{"env", "SCSTORE_TOKEN=" + a.token, program, "--host", a.api}, strings.Fields(line)...)
}

// try runs commands, and returns all that they have said, whether they have succeeded or not.
func (a account) try(t *testing.T, lines ...string) (said string) {
	for _, line := range lines {
		out, err := toolError(t, a.argv(line)...)
		said += fmt.Sprintln(out, err)
	}
	return said
}

// console returns the output of the guest's console up to the secret, or up to the end of the command.
func (a account) console(t *testing.T) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // it only detects a hang
	defer cancel()
	argv := a.argv("vm console prod/vm")
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, e2e.StartChild(cmd))
	var said []byte
	for piece := make([]byte, kib); err == nil && !bytes.Contains(said, []byte(secret)); {
		var n int
		n, err = out.Read(piece)
		said = append(said, piece[:n]...)
	}
	cancel()
	_ = cmd.Wait() // it was refused, or is killed
	return string(said)
}

// overNBD reads an export with the account's certificate.
func (a account) overNBD(t *testing.T, export string) string {
	address := strings.TrimSpace(run(t, a.Server, "nbd", "url", export, "--tls", a.certificate))
	out, _ := toolError(t, "nbdcopy", address, "-") // a refusal has no output
	return out
}

// supportBundle returns the unpacked files of the bundle that the account gets.
func (a account) supportBundle(t *testing.T) (content string) {
	file := filepath.Join(t.TempDir(), "support.zip")
	if _, err := toolError(t, a.argv("support "+file)...); err != nil {
		return ""
	}
	archive, err := zip.OpenReader(file)
	check(t, err)
	defer archive.Close()
	for _, packed := range archive.File {
		f, err := packed.Open()
		check(t, err)
		b, err := io.ReadAll(f)
		check(t, err)
		content += string(b)
	}
	return content
}

// everyQuery returns the answers to all routes of the API that only read, for each name of the project.
func (a account) everyQuery(t *testing.T) (answers string) {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // it is the test's own host
	client := &http.Client{Transport: transport, Timeout: time.Minute}                   // the limit only detects a hang
	defer client.CloseIdleConnections()
	address, _, _ := strings.Cut(a.api, "#")
	asked := map[string]bool{}
	for _, endpoint := range api.Endpoints() {
		route, reads := strings.CutPrefix(endpoint.Route, "GET ")
		for _, name := range []string{"prod/image", "prod/disk", "prod/disk@one", "prod/vm"} {
			path := strings.NewReplacer("{name}", url.PathEscape(name), "{$}", "", "{", "", "}", "").Replace(route)
			if !reads || asked[path] || strings.HasPrefix(path, "/debug/pprof/") { // profiles take seconds, and have no memory
				continue
			}
			asked[path] = true
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address+path+"?follow=0", nil)
			check(t, err)
			request.Header.Set("Authorization", "Bearer "+a.token)
			response, err := client.Do(request)
			check(t, err)
			if !strings.HasSuffix(path, "/console") && !strings.HasSuffix(path, "/screen") { // these never end
				body, err := io.ReadAll(response.Body)
				check(t, err)
				answers += string(body)
			} else if response.StatusCode < http.StatusBadRequest {
				answers += secret
			}
			check(t, response.Body.Close())
		}
	}
	return answers
}

// copyAndExport lets a command make a copy in each project, and exports that.
func (a account) copyAndExport(t *testing.T, command, suffix string) (said string) {
	for _, project := range []string{"prod", "other"} {
		name := project + "/" + a.name + suffix
		said += a.try(t, strings.Replace(command, "COPY", name, 1), "volume export "+name+" -")
	}
	return said
}

// noRole is the least role of a way that leads nobody to content.
const noRole = scstore.RoleAdmin + 100

// waysOfAccounts are the ways by which an account might get at content, each with the least role in prod that may use it.
var waysOfAccounts = []struct {
	name  string
	least scstore.Role
	try   func(account, *testing.T) string
}{
	{"every query of the API", scstore.RoleReader, account.everyQuery},
	{"export of a volume", scstore.RoleReader, func(a account, t *testing.T) string { return a.try(t, "volume export prod/disk -") }},
	{"export of a snapshot", scstore.RoleReader, func(a account, t *testing.T) string { return a.try(t, "volume export prod/disk@one -") }},
	{"export of an image", scstore.RoleReader, func(a account, t *testing.T) string { return a.try(t, "image export prod/image -") }},
	{"NBD to a volume", scstore.RoleReader, func(a account, t *testing.T) string { return a.overNBD(t, "prod/disk") }},
	{"NBD to a snapshot", scstore.RoleReader, func(a account, t *testing.T) string { return a.overNBD(t, "prod/disk@one") }},
	{"console", scstore.RoleOperator, account.console},
	{"clone", scstore.RoleOperator, func(a account, t *testing.T) string {
		return a.copyAndExport(t, "volume clone prod/disk@one COPY", "-clone")
	}},
	{"backup", scstore.RoleOperator, func(a account, t *testing.T) string {
		return a.copyAndExport(t, "backup restore prod/disk --from nas --as COPY", "-restored")
	}},
	{"support bundle", noRole, account.supportBundle},
}

// Each role gets the content by exactly the ways that the manual gives it.
//
//test:slow
func TestAccess_EachRoleMeetsEachWayToContent(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	all := []account{v.addAccount(t, scstore.RoleNone, ""), v.addAccount(t, scstore.RoleMonitor, "")}
	for _, project := range []string{"other", "prod", ""} {
		for role := scstore.RoleReader; role <= scstore.RoleAdmin; role++ {
			all = append(all, v.addAccount(t, role, project))
		}
	}
	for _, a := range all {
		for _, way := range waysOfAccounts {
			said := way.try(a, t)
			if got, want := strings.Contains(said, secret), a.inProd >= way.least; got != want {
				t.Errorf("%s, by %s: gets the content: %v, want %v: %.300q", a.name, way.name, got, want, said)
			}
		}
	}
	monitor := all[1]
	if answers := monitor.everyQuery(t); !strings.Contains(answers, "scstore_host_free_bytes") {
		t.Error("the monitor gets no metrics")
	}
	tool(t, monitor.argv("status")...)
	tool(t, monitor.argv("host ls")...)
}

// runAs runs a program as a local user, and returns its output whether it succeeds or not.
func runAs(t *testing.T, uid int, argv ...string) string {
	t.Helper()
	become := []string{"setpriv", fmt.Sprint("--reuid=", uid), fmt.Sprint("--regid=", uid), "--clear-groups"}
	out, _ := toolError(t, append(become, argv...)...)
	return out
}

// Root gets the content by each way, which shows that the way leads there. A user without rights gets it by none, even
// if QEMU runs as that user.
func TestAccess_ALocalUserGetsNoContent(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	ways := map[string][]string{
		"API":                {"curl", "-s", "--unix-socket", v.path("data/api.sock"), "http://host/v1/volumes/prod%2Fdisk/data"},
		"NBD":                {"nbdcopy", v.URL("prod/disk"), "-"},
		"data directory":     {"grep", "-rhaom1", secret, v.path("data/segments")},
		"export of a volume": {"cat", v.path("volume.raw")},
		"export of an image": {"cat", v.path("image.raw")},
		"snapshot":           {"cat", v.mount + "/prod/.snapshots/disk@one"},
	}
	tool(t, "curl", "-sf", "--unix-socket", v.path("data/api.sock"), "-X", "PUT", "http://host/v1/libvirt",
		"--json", fmt.Sprintf(`{"socket": %q, "uid": %d}`, v.path("libvirt.sock"), nobody))
	ways["socket for libvirt"] = []string{"nbdcopy", "nbd+unix:///prod/disk?socket=" + v.path("libvirt.sock"), "-"}
	files := strings.Fields(tool(t, "find", v.mount, "-type", "f"))
	if len(files) != 5 {
		t.Fatalf("the mount has %q, want the image, two volumes, and the disk and the seed of the VM", files)
	}
	for _, file := range files {
		ways[file] = []string{"cat", file}
	}
	for name, argv := range ways {
		if !strings.Contains(runAs(t, 0, argv...), secret) {
			t.Errorf("%s: root does not get the content", name)
		}
		if strings.Contains(runAs(t, nobody, argv...), secret) {
			t.Errorf("%s: a user without rights gets the content", name)
		}
	}
	if out := runAs(t, nobody, "grep", "-rla", secret, v.home); out != "" {
		t.Errorf("a user without rights finds the content in %s", out)
	}

	run(t, v.Server, "nbd", "url", "prod/disk", "--libvirt")
	if !strings.Contains(runAs(t, nobody, ways["socket for libvirt"]...), secret) {
		t.Error("QEMU's user does not get a disk that was offered to it")
	}

	check(t, os.WriteFile(v.path("support.zip"), nil, 0o644))
	run(t, v.Server, "support", v.path("support.zip"), "--force")
	for _, name := range []string{"support.zip", "backup.key"} {
		wantAccess(t, v.path(name), "600 0:0")
	}
}
