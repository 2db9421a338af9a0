package host

import (
	"os"
	"path/filepath"
	"testing"

	"scstore/internal/api"
	"scstore/internal/compute/libvirt"
	"scstore/nbd"
)

func TestLibvirtSocket_HasOnlyTheDisksOfDomains(t *testing.T) {
	t.Parallel()
	h, ctx := open(t, t.TempDir()), t.Context()
	socket := filepath.Join(t.TempDir(), "nbd.sock")
	sure(h.SetLibvirt(ctx, api.Libvirt{Socket: socket, UID: os.Geteuid()}))(t)
	names := []string{"prod/web", "prod/added", "other/db"}
	for _, name := range names {
		sure(h.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}))(t)
	}
	sure(h.CreateSnapshot(ctx, "prod/web@one", nil))(t)
	if err := importImage(h, "cd"); err != nil {
		t.Fatal(err)
	}
	webID, dbID := mustGet(t, h, "prod/web").ID.String(), mustGet(t, h, "other/db").ID.String()
	names = append(names, "prod/web@one", "cd", webID, dbID, api.ExportByID+dbID, "")
	wantOpen := func(when string, want map[string]bool) {
		t.Helper()
		for _, name := range names {
			client, err := nbd.Dial(ctx, nbd.Address{Network: "unix", Addr: socket, Export: name}.String(), nbd.DialOptions{})
			if err == nil {
				err = client.Close()
			}
			if (err == nil) != want[name] {
				t.Errorf("%s: open %q: %v, want success: %v", when, name, err, want[name])
			}
		}
	}
	hook := func(operation string, volumes ...string) {
		t.Helper()
		event := api.LibvirtEvent{Operation: operation, Domain: "web", Volumes: volumes, Reads: []string{"cd"}}
		if err := h.LibvirtHook(ctx, event); err != nil {
			t.Fatal(err)
		}
	}
	wantOpen("without a domain", nil)
	hook(libvirt.OpPrepare, "prod/web")
	wantOpen("at its start", map[string]bool{"prod/web": true, webID: true, "cd": true})
	if err := h.OfferToLibvirt(ctx, api.LibvirtOffer{Export: "prod/added"}); err != nil {
		t.Fatal(err)
	}
	wantOpen("with an added disk", map[string]bool{"prod/web": true, webID: true, "cd": true, "prod/added": true})
	hook(libvirt.OpRelease, "prod/web", "prod/added")
	wantOpen("after its end", nil)
}
