package api

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"

	"scstore"
)

const (
	// consoleProtocol is the protocol to which a request for a console or a screen upgrades: its bytes, both ways.
	consoleProtocol = "scstore-console"

	// MaxTickets is how many tickets of a host may be unused; beyond it ErrBusy.
	MaxTickets = 256
	// TicketLife is how long a ticket waits to be used.
	TicketLife = time.Minute
)

// Ticket opens the screen of a machine once, as a WebSocket with VNC; if it was asked for with ?serial=1, the
// serial console. It is for web pages, which cannot send a token there. Only the host that made it knows it.
type Ticket struct {
	Path      string    `json:"path"` // below the API's address
	ExpiresAt time.Time `json:"expires_at"`
}

// Screen connects to the screen of a virtual machine by VNC.
func (c *Client) Screen(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, name, "/screen")
}

// Ticket returns a ticket for the screen of a virtual machine.
func (c *Client) Ticket(ctx context.Context, name string) (Ticket, error) {
	return callVM[Ticket](ctx, c, http.MethodPost, name, "/ticket")
}

// consoleRoutes adds the paths for consoles and screens.
func (s *Server) consoleRoutes(mux router) {
	mux.HandleFunc("GET /v1/vms/{name}/console", func(w http.ResponseWriter, r *http.Request) { s.upgrade(w, r, s.service.Console) })
	mux.HandleFunc("GET /v1/vms/{name}/screen", func(w http.ResponseWriter, r *http.Request) { s.upgrade(w, r, s.service.Screen) })
	serveCall(mux, "POST /v1/vms/{name}/ticket", func(r *http.Request) (Ticket, error) {
		screen, err := s.ticketed(r.Context(), r)
		if err != nil {
			return Ticket{}, err
		}
		_ = screen.Close() // it was only tried
		return s.tickets.add(r, time.Now())
	})
	mux.HandleFunc("GET /v1/screens/{ticket}", s.redeem)
}

// ticketed opens what a request for a ticket names.
func (s *Server) ticketed(ctx context.Context, r *http.Request) (io.ReadWriteCloser, error) {
	if r.URL.Query().Get("serial") == "1" {
		return s.service.Console(ctx, r.PathValue("name"))
	}
	return s.service.Screen(ctx, r.PathValue("name"))
}

// upgrade connects a client with a machine.
func (s *Server) upgrade(w http.ResponseWriter, r *http.Request, open func(context.Context, string) (io.ReadWriteCloser, error)) {
	machine, err := open(r.Context(), r.PathValue("name"))
	if err != nil {
		s.fail(w, r, err)
		return
	}
	defer machine.Close()
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", consoleProtocol)
	w.WriteHeader(http.StatusSwitchingProtocols)
	if conn, typed, err := http.NewResponseController(w).Hijack(); err == nil { // else the client is gone
		s.splice(conn, typed, machine)
	}
}

// splice copies bytes both ways until the client, the machine or the server ends. It closes both.
func (s *Server) splice(client io.WriteCloser, typed io.Reader, machine io.ReadWriteCloser) {
	end := sync.OnceFunc(func() { _, _ = machine.Close(), client.Close() })
	defer context.AfterFunc(s.life, end)()
	var shown sync.WaitGroup
	shown.Go(func() {
		_, _ = io.Copy(client, machine) // either end may go away at any time
		end()
	})
	_, _ = io.Copy(machine, typed) // as above
	end()
	shown.Wait()
}

// redeem opens a screen for the asker of a ticket, with the rights that the asker has now.
func (s *Server) redeem(w http.ResponseWriter, r *http.Request) {
	asked, err := s.tickets.take(r.PathValue("ticket"), time.Now())
	if err != nil {
		s.fail(w, r, err)
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(asked.Context()))
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	known, err := s.identify(asked.WithContext(ctx), Rule{})
	if err != nil {
		s.fail(w, r, err)
		return
	}
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"binary"}, InsecureSkipVerify: true}) // the ticket admits a page of any origin
	if err != nil {
		return // Accept has answered
	}
	screen, err := s.ticketed(known, asked) // after Accept: browsers take no interim responses
	if err != nil {
		e, _ := NewError(err)
		_ = ws.Close(websocket.StatusTryAgainLater, e.Code) // the client may be gone
		return
	}
	conn := websocket.NetConn(ctx, ws, websocket.MessageBinary)
	s.splice(conn, conn, screen)
}

// tickets are the unused tickets. Safe for concurrent use.
type tickets struct {
	mu   sync.Mutex
	list map[string]ticket
}

type ticket struct {
	asked   *http.Request
	expires time.Time
}

// add makes a ticket for the asker and the machine of a request. Errors: ErrBusy.
func (t *tickets) add(r *http.Request, now time.Time) (Ticket, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.list, func(_ string, old ticket) bool { return now.After(old.expires) })
	if len(t.list) >= MaxTickets {
		return Ticket{}, scstore.Hint(fmt.Errorf("%d tickets are unused: %w", MaxTickets, scstore.ErrBusy), "try again in a minute")
	}
	if t.list == nil {
		t.list = map[string]ticket{}
	}
	text, expires := rand.Text(), now.Add(TicketLife)
	t.list[text] = ticket{r.Clone(r.Context()), expires}
	return Ticket{Path: "/v1/screens/" + text, ExpiresAt: expires.UTC()}, nil
}

// take returns the request that asked for a ticket, once. Errors: ErrNotFound.
func (t *tickets) take(text string, now time.Time) (*http.Request, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found, ok := t.list[text]
	if delete(t.list, text); !ok || now.After(found.expires) {
		return nil, scstore.Hint(fmt.Errorf("the ticket was used, has expired, or is of another host: %w", scstore.ErrNotFound), "ask for a new one")
	}
	return found.asked, nil
}
