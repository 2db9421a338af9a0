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

// Ticket opens the screen of a VM once, as a WebSocket with VNC; if it was asked for with ?serial=1, the
// serial console. It is for web pages, which cannot send a token there. Only the host that made it knows it.
type Ticket struct {
	Path      string    `json:"path"` // below the API's address
	ExpiresAt time.Time `json:"expires_at"`
}

// Console attaches to the serial console of a VM. The connection is upgraded to its bytes, of which the recent output
// comes first.
func (c *Client) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, openConsole, name)
}

// Screen connects to the screen of a virtual machine by VNC.
func (c *Client) Screen(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, openScreen, name)
}

// upgrade returns the connection of a request.
func (c *Client) upgrade(ctx context.Context, o *op[named, none], name string) (io.ReadWriteCloser, error) {
	t, err := o.target(named{name})
	if err != nil {
		return nil, err
	}
	resp, err := c.send(ctx, t.method, t.path, nil)
	if err != nil {
		return nil, err
	}
	line, ok := resp.Body.(*livingBody).ReadCloser.(io.ReadWriter)
	if !ok || resp.StatusCode != http.StatusSwitchingProtocols {
		drainClose(resp.Body)
		return nil, fmt.Errorf("%s does not open a console: %w", c.addr, scstore.ErrVersion)
	}
	return struct {
		io.ReadWriter
		io.Closer
	}{line, resp.Body}, nil
}

// Ticket returns a ticket for the screen of a virtual machine.
func (c *Client) Ticket(ctx context.Context, name string) (Ticket, error) {
	return newTicket.call(ctx, c.Calls, ticketFor{Name: name})
}

func (s *Server) ticket(r *http.Request, in ticketFor) (Ticket, error) {
	screen, err := s.ticketed(r.Context(), in)
	if err != nil {
		return Ticket{}, err
	}
	_ = screen.Close() // it was only tried
	return s.tickets.add(r, in, time.Now())
}

// ticketed opens what a ticket is for.
func (s *Server) ticketed(ctx context.Context, in ticketFor) (io.ReadWriteCloser, error) {
	if in.Serial {
		return s.service.Console(ctx, in.Name)
	}
	return s.service.Screen(ctx, in.Name)
}

// upgrade connects a client with a VM.
func (s *Server) upgrade(w http.ResponseWriter, r *http.Request, name string, open func(context.Context, string) (io.ReadWriteCloser, error)) {
	machine, err := open(r.Context(), name)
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

// splice copies bytes both ways until the client, the VM or the server ends. It closes both.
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

// redeem opens a screen for the caller of a ticket, with the rights that the caller has now.
func (s *Server) redeem(w http.ResponseWriter, r *http.Request, in redeeming) {
	t, err := s.tickets.take(in.Ticket, time.Now())
	if err != nil {
		s.fail(w, r, err)
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.asked.Context()))
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	known, err := s.identify(t.asked.WithContext(ctx), Rule{})
	if err != nil {
		s.fail(w, r, err)
		return
	}
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"binary"}, InsecureSkipVerify: true}) // the ticket admits a page of any origin
	if err != nil {
		return // Accept has answered
	}
	screen, err := s.ticketed(known, t.opens) // after Accept: browsers take no interim responses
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
	opens   ticketFor
	expires time.Time
}

// add makes a ticket for the caller and the VM of a request. Errors: ErrBusy.
func (t *tickets) add(r *http.Request, opens ticketFor, now time.Time) (Ticket, error) {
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
	t.list[text] = ticket{r.Clone(r.Context()), opens, expires}
	return Ticket{Path: "/v1/screens/" + text, ExpiresAt: expires.UTC()}, nil
}

// take returns a ticket, once. Errors: ErrNotFound.
func (t *tickets) take(text string, now time.Time) (ticket, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found, ok := t.list[text]
	if delete(t.list, text); !ok || now.After(found.expires) {
		return ticket{}, scstore.Hint(fmt.Errorf("the ticket was used, has expired, or was issued by another host: %w", scstore.ErrNotFound), "ask for a new one")
	}
	return found, nil
}
