package libvirt

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func put(t *testing.T, path, content string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), testkit.WriteProgram(path, []byte(content))); err != nil {
		t.Fatal(err)
	}
}

func install(t *testing.T, in Installation) int {
	t.Helper()
	changes := must(in.Plan())
	for _, c := range changes {
		if err := c.Apply(); err != nil {
			t.Fatal(err)
		}
	}
	return len(changes)
}

func domainWith(devices ...string) []byte {
	return []byte("<domain><name>web</name><devices>" + strings.Join(devices, "") + "</devices></domain>")
}

func TestDomain_EventHasOnlyWhatBelongsToTheHost(t *testing.T) {
	const name = `a'/><b c="&é`
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	must(0, os.Symlink(dir, link))
	sockets := []string{dir + "/nbd.sock"}
	others := must(DiskXML("/elsewhere/nbd.sock", "foreign", "vda", false)) +
		`<disk type='file'><source file='/x'/></disk><interface type='ethernet'><target dev='tap0'/></interface>`
	if e, concerns := must(ParseDomain(domainWith(others))).Event(OpPrepare, sockets); concerns {
		t.Errorf("a domain that has nothing of this host: %+v", e)
	}
	others += must(DiskXML(sockets[0], "image", "sda", true))
	if e, concerns := must(ParseDomain(domainWith(others))).Event(OpPrepare, sockets); !concerns {
		t.Errorf("a domain that only reads would not be offered its disk: %+v", e)
	}
	got, _ := must(ParseDomain(domainWith(others, must(DiskXML(link+"/nbd.sock", name, "vdb", false)),
		CardXML(api.Network{MTU: 1400}, api.Port{Device: "/store/scs1fp14.sock"})))).Event(OpPrepare, sockets)
	want := api.LibvirtEvent{
		Operation: OpPrepare, Domain: "web", Volumes: []string{name}, Reads: []string{"image"}, Cards: []string{"scs1fp14g"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func FuzzParseDomain(f *testing.F) {
	f.Add(domainWith(must(DiskXML(DefaultSocket, "web", "vda", false))))
	f.Fuzz(func(t *testing.T, b []byte) {
		d, _ := ParseDomain(b)
		e, _ := d.Event(OpPrepare, []string{DefaultSocket})
		for _, name := range e.Volumes {
			if got := must(ParseDomain(domainWith(must(DiskXML(DefaultSocket, name, "vda", false))))).Disks[0].Source.Export; got != name {
				t.Errorf("export %q is read back as %q", name, got)
			}
		}
	})
}

func TestHook_FailsOnlyBeforeAGuestRuns(t *testing.T) {
	root := t.TempDir()
	in := Installation{Root: root, Program: root + "/it's broken", API: "unix:/api.sock", Sockets: []string{DefaultSocket}}
	put(t, root+configFolder+"/qemu.conf", "")
	install(t, in)
	for _, installed := range []bool{false, true} {
		if installed {
			put(t, in.Program, "#!/bin/sh\nexit 1\n")
		}
		for op := range strings.FieldsSeq("migrate prepare start started stopped release reconnect restore attach") {
			out, err := exec.Command(root+hookPath, "web", op, "begin", "-").Output()
			if want := installed && (op == OpMigrate || op == OpRestore || op == OpPrepare); (err != nil) != want || len(out) > 0 {
				t.Errorf("%s, with a program: %v: got %q and %v", op, installed, out, err)
			}
		}
	}
}

func TestInstallation_KeepsOtherRulesAndSatisfiesTheDoctor(t *testing.T) {
	root := t.TempDir()
	settings := api.Libvirt{Socket: root + "/nbd.sock"}
	put(t, settings.Socket, "")
	put(t, root+configFolder+"/qemu.conf", "#user = \"qemu\"\r\n user='+0' # by number\r\n")
	put(t, root+profilePath, "#include <local/abstractions/libvirt-qemu>\n")
	put(t, root+rulesPath, "/srv/** r,")
	if found := checkSetup(root, settings); len(found) != 2 {
		t.Errorf("got %+v, want the hook and the rule", found)
	}
	in := Installation{Root: root, Program: "/scstore", Sockets: []string{settings.Socket}}
	if first, second, found := install(t, in), install(t, in), checkSetup(root, settings); first != 2 || second != 0 || len(found) > 0 {
		t.Errorf("%d changes, then %d; doctor finds %+v", first, second, found)
	}
	install(t, Installation{Root: root})
	if rules := must(os.ReadFile(root + rulesPath)); string(rules) != "/srv/** r,\n" || executable(root+hookPath) {
		t.Errorf("the hook is left, or the rules are %q", rules)
	}
}

func TestInstallation_FollowsTheProfilesOfNewerReleases(t *testing.T) {
	root := t.TempDir()
	put(t, root+configFolder+"/qemu.conf", "")
	put(t, root+profilePath, "include if exists <abstractions/libvirt-qemu.d>\n")
	put(t, root+rulesPath, `"/old.sock" rw,`+ruleMark+"\n")
	put(t, root+daemonProfile("libvirtd"), "include if exists <local/usr.sbin.libvirtd>\n")
	put(t, root+daemonProfile("virtqemud"), "")
	in := Installation{Root: root, Program: "/opt/my programs/scstore", Sockets: []string{DefaultSocket}}
	install(t, in)
	for path, want := range map[string]string{
		rulesPath: "", dropInPath: `"` + DefaultSocket + `" rw, # scstore`, daemonRules("libvirtd"): `"/opt/my programs/scstore" PUx, # scstore`,
	} {
		if got := strings.TrimSpace(string(must(os.ReadFile(root + path)))); got != want {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
	if found := in.Findings(); len(found) != 1 || !strings.Contains(found[0].Message, "virtqemud does not include") {
		t.Errorf("got %+v, want the profile that ignores its local rules", found)
	}
	install(t, Installation{Root: root})
	if _, err := os.Stat(root + dropInPath); err == nil || len(must(os.ReadFile(root+daemonRules("libvirtd")))) > 0 {
		t.Error("rules are left")
	}
}

func TestHook_NeedsTheProgramOnlyForDomainsWithItsDevices(t *testing.T) {
	in := Installation{Root: t.TempDir(), Program: "/bin/false", Sockets: []string{DefaultSocket}}
	put(t, in.Root+configFolder+"/qemu.conf", "")
	install(t, in)
	for device, needs := range map[string]bool{
		`<disk type='file'><source file='/x'/></disk>`:                   false,
		must(DiskXML(DefaultSocket, "web", "vda", false)):                true,
		CardXML(api.Network{}, api.Port{Device: "/store/scs1fp14.sock"}): true,
	} {
		hook := exec.Command(in.Root+hookPath, "web", OpPrepare, "begin", "-")
		hook.Stdin, hook.Env = bytes.NewReader(domainWith(device)), []string{"PATH=/nothing/may/be/run"}
		if err := hook.Run(); (err != nil) != needs {
			t.Errorf("%s: got %v", device, err)
		}
	}
}
