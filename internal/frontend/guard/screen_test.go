package guard_test

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"testing"

	"github.com/coder/websocket"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/host"
)

func TestTicket_OpensAScreenOnceWhileItsAskerMay(t *testing.T) {
	t.Parallel()
	h, ctx := serve(t, host.Options{}), t.Context()
	must(h.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: mib}))
	must(h.CreateVM(ctx, api.CreateVM{Name: "vm", CPUs: 1, MemoryBytes: 32 * mib, Volumes: []string{"disk"}}))
	t.Cleanup(func() { must(h.StopVM(context.WithoutCancel(ctx), "vm", true)) })
	must(h.StartVM(ctx, "vm"))
	page := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	opens := func(ticket api.Ticket) bool {
		ws, _, err := websocket.Dial(ctx, h.secure.Place()+ticket.Path, &websocket.DialOptions{HTTPClient: page})
		if err != nil {
			return false
		}
		defer func() { _ = ws.CloseNow() }()
		greeting := make([]byte, 4)
		_, err = io.ReadFull(websocket.NetConn(ctx, ws, websocket.MessageBinary), greeting)
		return err == nil && string(greeting) == "RFB "
	}
	ann := h.with(t, h.user(t, "ann", "", scstore.RoleOperator))
	for range 20 { // each tries the screen, faster than QEMU accepts connections
		must(ann.Ticket(ctx, "vm"))
	}
	first, second := must(ann.Ticket(ctx, "vm")), must(ann.Ticket(ctx, "vm"))
	if !opens(first) || opens(first) {
		t.Error("a ticket does not work exactly once")
	}
	check(t, h.SetRole(ctx, "ann", api.Membership{Role: scstore.RoleReader}))
	if opens(second) {
		t.Error("a ticket outlives the role of its caller")
	}
	if !opens(must(h.Ticket(ctx, "vm"))) {
		t.Error("a ticket of the local socket does not work")
	}
}
