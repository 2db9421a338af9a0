package openstack_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
)

// ownAPI returns a client of scstore's own API for a user.
func (u user) ownAPI() *api.Client {
	c := api.NewClient(u.secure)
	u.t.Cleanup(c.Close)
	c.Token, _, _ = strings.Cut(u.token, ".")
	return c
}

// mounted mounts the tree, and returns a function that runs a line of the shell there and returns its output. This
// process serves the mount, so it must open no file there: Go's poller would wait for an answer that needs the poller.
func (w *world) mounted() func(line string, args ...string) string {
	dir := w.t.TempDir()
	must(w.Mount(w.t.Context(), dir, ""))
	w.t.Cleanup(func() { must(w.Unmount(context.Background(), dir)) })
	return func(line string, args ...string) string {
		shell := exec.CommandContext(w.t.Context(), "sh", append([]string{"-c", `export LC_ALL=C; cd "$0" && ` + line, dir}, args...)...)
		out, _ := shell.CombinedOutput() // the output has the error
		return string(out)
	}
}

// writesOverNBD reports whether a user can write a volume with a certificate.
func (u user) writesOverNBD(name, volume string) bool {
	cert, key, err := u.ownAPI().Certify(u.t.Context(), name)
	check(u.t, err)
	dir := u.t.TempDir()
	for file, text := range map[string]string{"ca-cert.pem": cert.Authority, "client-cert.pem": cert.Certificate, "client-key.pem": string(key)} {
		check(u.t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
	}
	url := must(u.Status(u.t.Context())).NBDTLS + "/" + volume + "?tls-certificates=" + dir
	const script = `import nbd, sys; h = nbd.NBD(); h.set_uri_allow_local_file(True); h.set_strict_mode(0); h.connect_uri(sys.argv[1])
try: h.pwrite(b"x", 0); print("written")
except nbd.Error: pass`
	out, err := exec.CommandContext(u.t.Context(), "/usr/bin/python3", "-c", script, url).CombinedOutput()
	if err != nil {
		u.t.Fatalf("connect over NBD: %v: %s", err, out)
	}
	return strings.Contains(string(out), "written")
}

func errorOf[T any](_ T, err error) error { return err }

func TestLock_HoldsAtEveryFrontEnd(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), t.Context()
	u, quiet := w.member("shop"), func(int64, int64) {}
	u.network("lan", "10.20.0.0/24")
	server := servers + "/" + u.server("web", u.image("halt"), "")
	vm, native, tree := must(w.StopVM(ctx, "shop/web", true)), u.ownAPI(), w.mounted()
	disk, port := vm.Disks[0].Volume, vm.Nets[0]
	must(w.CreateSnapshot(ctx, disk+"@old", quiet))
	tree(`printf newest 1<>"$1"`, disk)

	must(w.AddUser(ctx, api.AddUser{Name: "boss", Password: password, Project: "shop", Role: scstore.RoleAdmin}))
	for _, admin := range []user{w.admin, w.login("boss", "shop")} {
		admin.do("POST "+server+"/action", `{"lock": null}`)
		for what, err := range map[string]error{
			"rollback":          errorOf(native.Rollback(ctx, disk+"@old", api.RemoveOptions{}, quiet)),
			"remove a snapshot": errorOf(native.Remove(ctx, api.KindVolume, disk+"@old", api.RemoveOptions{})),
			"resize":            errorOf(native.Resize(ctx, disk, 2<<30)),
			"rename":            errorOf(native.Rename(ctx, api.KindVolume, disk, "shop/other")),
			"move":              errorOf(native.Move(ctx, disk, api.Move{To: "fra"}, quiet)),
			"promote":           errorOf(native.Promote(ctx, disk, api.Promote{To: "ams"})),
			"place":             errorOf(native.SetPlacement(ctx, disk, api.Placement{Sites: []string{"ams"}})),
			"set rules":         errorOf(native.SetPolicy(ctx, api.SetPolicy{Name: vm.Name, Sites: &[]string{"ams"}})),
			"attach a port":     errorOf(native.AttachPort(ctx, port.Network, "second", api.AttachPort{Disk: disk})),
			"detach a port":     native.DetachPort(ctx, port.Network, port.Port),
			"restart":           errorOf(native.RestartVM(ctx, vm.Name, true)),
		} {
			if !errors.Is(err, scstore.ErrDenied) {
				t.Errorf("%s by a member: %v", what, err)
			}
		}
		for _, line := range []string{`printf x 1<>"$1"`, `mv "$1" other`, `mv shop other`} {
			if said := tree(line, disk); !strings.Contains(said, "Permission denied") {
				t.Errorf("%s in the mount: %q", line, said)
			}
		}
		if u.writesOverNBD("shop", disk) {
			t.Error("a member writes the disk over NBD")
		}
		admin.do("POST "+server+"/action", `{"unlock": null}`)
	}
	if start := tree(`head -c 6 "$1"`, disk); start != "newest" {
		t.Errorf("the disk begins with %q", start)
	}
	if !u.writesOverNBD("shop", disk) {
		t.Error("without a lock a member cannot write the disk over NBD")
	}
}

func TestImage_ProtectionHoldsInAMount(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("shop")
	image := images + "/" + u.do("POST "+images, `{"name": "gold", "disk_format": "raw", "protected": true}`).at("id")
	u.do("PUT "+image+"/file", halting)
	u.image("cd")
	must(w.CreateVM(t.Context(), api.CreateVM{Name: "m", CPUs: 1, MemoryBytes: 64 << 20, SizeBytes: 1 << 20, CDROM: "shop/cd"}))
	tree := w.mounted()
	for _, name := range []string{"shop/gold", "shop/cd"} {
		if said := tree(`rm -f "$1"; : >other; mv -f other "$1"; head -c 4 "$1"`, name); !strings.HasSuffix(said, halting[:4]) {
			t.Errorf("%s was removed through the mount: %q", name, said)
		}
	}
	if got := u.get(image + "/file").body; !strings.HasPrefix(got, halting) {
		t.Errorf("the image has %d other bytes", len(got))
	}
}

func TestServer_HasItsCardsInTheOrderOfTheRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("shop")
	aux, _ := u.network("aux", "10.20.0.0/24")
	lan, _ := u.network("lan", "10.21.0.0/24")
	wan, _ := u.network("wan", "10.22.0.0/24")
	image := u.image("halt")
	server := servers + "/" + u.server("web", image, `, "networks": [{"uuid": %q}, {"uuid": %q}]`, wan, lan)
	u.do("POST "+server+"/os-interface", `{"interfaceAttachment": {"net_id": %q}}`, aux)
	u.act(path.Base(server), `{"rebuild": {"imageRef": "`+image+`"}}`)
	u.await(server, "server.status", "ACTIVE")
	var subnets []string
	for _, card := range must(w.VMs(t.Context()))[0].Nets {
		subnets = append(subnets, card.Address[:len("10.20")])
	}
	if want := []string{"10.22", "10.21", "10.20"}; !slices.Equal(subnets, want) {
		t.Errorf("its cards are in %q, want %q", subnets, want)
	}
	if got := u.get(server + "/os-interface").at("interfaceAttachments.0.net_id"); got != wan {
		t.Errorf("its first interface is in network %s, want %s", got, wan)
	}
}
