package show

import (
	"testing"

	"scstore"
	"scstore/internal/api"
)

func TestCopyState_SaysHowFarALazyCopyIs(t *testing.T) {
	at := scstore.Position{Fence: 1, Epoch: 2}
	for _, c := range []struct {
		in   api.CopyInfo
		want string
	}{
		{api.CopyInfo{Position: at, Current: true, Owner: true}, ", owner, current"},
		{api.CopyInfo{Partial: at}, ", knows 1.2 and fetches blocks on read"},
		{api.CopyInfo{Partial: at, Lazy: true}, ", lazy"},
		{api.CopyInfo{Position: at, Leftover: true}, ", left over, not updated"},
		{api.CopyInfo{Partial: at, Lazy: true, Map: &api.Map{HereBytes: 1 << 20, MissingBytes: 3 << 20}},
			", lazy, knows the newest position, 1MiB are there and 3MiB are fetched on read"},
		{
			api.CopyInfo{
				Position: scstore.Position{Fence: 1, Epoch: 1}, Partial: at, Lazy: true, Map: &api.Map{BehindMs: 15000, HereBytes: 4096},
			},
			", lazy, complete at 1.1, behind for 15s, 4KiB are there and 0B are fetched on read",
		},
		{
			api.CopyInfo{Partial: at, Lazy: true, Map: &api.Map{Unknown: "host b1 does not say: unreachable"}},
			", lazy, host b1 does not say: unreachable",
		},
	} {
		if got := CopyState(c.in); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.in, got, c.want)
		}
	}
}
