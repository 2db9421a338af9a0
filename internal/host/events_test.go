package host

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
)

// TestEvents_AreTheSameAtAllHosts: changes that were asked for at several hosts are known at each of them, also
// when the host that told of them is gone. Files of a mount are no events.
//
//test:slow
func TestEvents_AreTheSameAtAllHosts(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	clients := map[string]*api.Client{}
	for name, h := range map[string]running{"a": a, "b": b, "c": c} {
		addr, _ := h.Addrs()
		clients[name] = api.NewClient(addr)
		defer clients[name].Close()
	}
	_, err := clients["a"].CreateVolume(ctx, api.CreateVolume{Name: "prod/db", SizeBytes: 1 << 20})
	if err == nil {
		_, err = clients["b"].CreateSnapshot(ctx, "prod/db@s", nil)
	}
	if err == nil {
		_, err = clients["c"].Move(ctx, "prod/db", api.Move{To: "fra"}, nil)
	}
	if err == nil {
		_, _, err = a.names.MakeFolders(ctx, "files/of/a/mount", scstore.Inode{})
	}
	if err == nil {
		_, err = clients["a"].Remove(ctx, api.KindVolume, "prod/db@s", api.RemoveOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"a: snapshot prod/db@s was removed", "a: volume prod/db was created", "b: snapshot prod/db@s was created", "c: volume prod/db was moved to b"}
	enough := errors.New("enough")
	read := func(host string) (list []string) {
		err := clients[host].Events(ctx, api.EventFilter{Follow: true}, func(e api.Event) error {
			if e.Kind == api.EventHost || e.Kind == api.EventSite || e.Kind == api.EventAlert || e.Kind == api.EventJob {
				return nil
			}
			if list = append(list, fmt.Sprintf("%s: %s %d", e.Host, e.Text, e.Number)); len(list) == len(want) {
				return enough
			}
			return nil
		})
		if !errors.Is(err, enough) {
			t.Errorf("host %s: %v", host, err)
		}
		return list
	}
	all := read("a")
	a.stop()
	for _, host := range []string{"b", "c"} {
		if got := read(host); !slices.Equal(got, all) {
			t.Errorf("host %s has %q, host a had %q", host, got, all)
		}
	}
	for i, text := range slices.Sorted(slices.Values(all)) {
		if !strings.HasPrefix(text, want[i]) {
			t.Errorf("got %q, want %q", text, want[i])
		}
	}
}
