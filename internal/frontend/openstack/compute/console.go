package compute

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"scstore/internal/frontend/openstack/cloud"
)

// ConsolePath is where browsers connect to consoles.
const ConsolePath = "/console/"

const (
	noVNC = "/usr/share/novnc" // where distributions install it

	// MaxTickets is how many addresses of consoles a host has handed out at most.
	MaxTickets = 1024
	ticketLife = 10 * time.Minute

	// The recent output of a console comes at once, and nothing marks its end.
	firstOutput, moreOutput = time.Second, 100 * time.Millisecond
	maxOutputBytes          = 128 << 10
)

// ticket opens a console for the token that asked for it, as long as that is valid.
type ticket struct {
	token, server, kind string
	expires             time.Time
}

// tickets are those of this host. Safe for concurrent use.
type tickets struct {
	mu   sync.Mutex
	list map[string]ticket
}

var hostTickets cloud.Local[tickets]

func (ts *tickets) add(t ticket) (string, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if maps.DeleteFunc(ts.list, func(_ string, old ticket) bool { return time.Now().After(old.expires) }); len(ts.list) >= MaxTickets {
		return "", cloud.Fail(http.StatusServiceUnavailable, "This host has handed out too many consoles. Try again.")
	}
	if ts.list == nil {
		ts.list = map[string]ticket{}
	}
	text := rand.Text()
	ts.list[text] = t
	return text, nil
}

func (ts *tickets) get(text string) (ticket, bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t := ts.list[text]
	return t, time.Now().Before(t.expires)
}

// ConsoleRoutes adds those below consolePath.
func ConsoleRoutes(r cloud.Router) {
	r.Add(cloud.Public, "GET /socket/{ticket}", 0, serveConsole)
	files := http.StripPrefix(ConsolePath+"novnc", http.FileServerFS(os.DirFS(noVNC)))
	r.Add(cloud.Public, "GET /novnc/", 0, func(c *cloud.Call) (any, error) {
		files.ServeHTTP(c.Writer, c.Request)
		return cloud.Nothing(0, nil)
	})
}

type consoleBody struct {
	Protocol string `json:"protocol,omitempty"`
	Type     string `json:"type"`
	URL      string `json:"url"`
}

func consoleOf(c *cloud.Call, s *instance, kind string) (consoleBody, error) {
	_, absent := os.Stat(noVNC + "/vnc_lite.html")
	switch err := c.Changes(s.Project); {
	case err != nil:
		return consoleBody{}, err
	case kind != "novnc" && kind != "serial":
		return consoleBody{}, cloud.Bad("The consoles of scstore have the types novnc and serial.")
	case kind == "novnc" && absent != nil:
		return consoleBody{}, cloud.Bad("Unavailable console type novnc: install the package novnc at host %s.", c.Host)
	case !runs(s.vm):
		return consoleBody{}, cloud.Conflict("Instance %s does not run.", s.ID)
	}
	text, err := hostTickets.Of(c).add(ticket{c.Request.Header.Get("X-Auth-Token"), s.ID, kind, time.Now().Add(ticketLife)})
	if socket := ConsolePath + "socket/" + text; kind == "novnc" {
		return consoleBody{Type: kind, URL: c.URL(ConsolePath + "novnc/vnc_lite.html?path=" + url.QueryEscape(socket[1:]))}, err
	}
	return consoleBody{Type: kind, URL: "wss://" + c.Request.Host + ConsolePath + "socket/" + text}, err
}

func openConsole(c *cloud.Call, s *instance) (any, error) {
	var req consoleBody
	if err := c.Read("remote_console", &req); err != nil {
		return nil, err
	}
	body, err := consoleOf(c, s, req.Type)
	body.Protocol = req.Protocol
	return cloud.Object{"remote_console": body}, err
}

// oldConsole is an action from before the microversion 2.6.
func oldConsole(kind string) serverAction {
	return func(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
		var req consoleBody
		if err := cloud.Decode(arguments, &req); err != nil || req.Type != kind {
			return nil, cmp.Or(err, cloud.Bad("This console has the type %s.", kind))
		}
		body, err := consoleOf(c, s, kind)
		c.Status = http.StatusOK
		return cloud.Object{"console": body}, err
	}
}

// serveConsole connects a WebSocket with a VM.
func serveConsole(c *cloud.Call) (_ any, err error) {
	t, valid := hostTickets.Of(c).get(c.Request.PathValue("ticket"))
	if c.Token, c.Ctx, err = c.Know(t.token); err != nil || !valid {
		return nil, cloud.Missing("Console", "")
	}
	s, err := getServer(c, t.server)
	if err != nil {
		return nil, err
	}
	open := c.Service.Screen
	if t.kind == "serial" {
		open = c.Service.Console
	}
	machine, err := open(c.Ctx, s.Machine)
	if err != nil {
		return nil, err
	}
	defer machine.Close()
	// The ticket admits a page of any origin.
	if ws, err := websocket.Accept(c.Writer, c.Request, &websocket.AcceptOptions{Subprotocols: []string{"binary"}, InsecureSkipVerify: true}); err == nil { // else it has answered
		splice(c.Ctx, ws, machine)
	}
	return cloud.Nothing(0, nil)
}

// splice copies both ways until one side or the context ends. Terminals in web pages send texts, and viewers bytes.
func splice(ctx context.Context, ws *websocket.Conn, machine io.ReadWriteCloser) {
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(ctx, func() { _, _ = machine.Close(), ws.CloseNow() })()
	var shown sync.WaitGroup
	shown.Go(func() {
		_, _ = io.Copy(websocket.NetConn(ctx, ws, websocket.MessageBinary), machine) // either end may go away at any time
		cancel()
	})
	for ws.SetReadLimit(cloud.MaxBodyBytes); ctx.Err() == nil; {
		_, typed, err := ws.Reader(ctx)
		if err == nil {
			_, err = io.Copy(machine, typed)
		}
		if err != nil {
			break
		}
	}
	cancel()
	shown.Wait()
}

// consoleOutput returns the last lines of the serial console.
func consoleOutput(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	req := struct {
		Length cloud.Number `json:"length"`
	}{-1}
	if err := cloud.Decode(arguments, &req); err != nil {
		return nil, err
	}
	if c.Status = http.StatusOK; !runs(s.vm) {
		return cloud.Object{"output": ""}, nil
	}
	console, err := c.Service.Console(c.Ctx, s.Machine)
	if err != nil {
		return nil, err
	}
	defer console.Close()
	quiet := time.AfterFunc(firstOutput, func() { _ = console.Close() })
	defer quiet.Stop()
	text, buffer := "", make([]byte, 32<<10)
	for until := time.Now().Add(2 * firstOutput); err == nil && len(text) < maxOutputBytes && time.Now().Before(until); quiet.Reset(moreOutput) {
		var n int
		n, err = console.Read(buffer)
		text += string(buffer[:n])
	}
	lines := strings.Split(strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\r\n", "\n"), "\n")
	if req.Length >= 0 {
		lines = lines[max(0, len(lines)-int(req.Length)):]
	}
	return cloud.Object{"output": strings.Join(lines, "\n")}, nil
}
