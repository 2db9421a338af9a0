package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"scstore/e2e"
)

// contract is a set of facts on which programs rely, one a line:
//
//	command NAME                 and "alias", "flag" with the type of its value
//	json COMMAND PATH TYPE       a field of what a command prints with --json
//	sometimes PATH TYPE          a field that depends on the moment, at any place
//	fails CODE COMMAND...        the exit code and the error's code
//	http METHOD ROUTE ...        the status, and the fields of the answer; names are *
//	metric NAME{LABELS} TYPE
//	file NAME TYPE               in the folder of a host
//	attribute NAME               of a file in a mount
//
// Safe for concurrent use.
type contract struct {
	mu     sync.Mutex
	facts  map[string]bool
	fields map[string]bool // those facts without their types
}

func newContract() *contract {
	return &contract{facts: map[string]bool{}, fields: map[string]bool{}}
}

// momentary are fields whose presence depends on load, on the time since a start, or on what the
// other hosts do. A contract only says which type they have.
var momentary = strings.Fields(`bytes_per_second can_switch_off data_bytes depends detail eta_ms findings hint lacking last_error leader map only_at
	paths preferred problem recovery revision rtt_ms silent skew_ms tether unknown unusable waiting warnings`)

func (c *contract) add(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.facts[fmt.Sprintf(format, args...)] = true
}

// lacks returns the facts of a released contract that do not hold here. Nothing is known of the
// elements of an empty array, and of the fields of an object that is lacking itself.
func (c *contract) lacks(released []string) (missing []string) {
	for _, fact := range released {
		field, _, _ := cutLast(fact, " ")
		within, _, isField := cutLast(field, ".")
		array, isElement := strings.CutSuffix(field, "[]")
		switch {
		case c.facts[fact]:
		case strings.HasPrefix(fact, "sometimes ") && !c.fields[field]:
		case isElement && c.fields[array] && !c.fields[field]:
		case isField && !strings.HasSuffix(within, " ") && !c.fields[within]:
		default:
			missing = append(missing, fact)
		}
	}
	return missing
}

// cutLast is strings.Cut at the last separator.
func cutLast(s, separator string) (before, after string, found bool) {
	if i := strings.LastIndex(s, separator); i >= 0 {
		return s[:i], s[i+len(separator):], true
	}
	return s, "", false
}

// value adds a fact for each field of a JSON value. An array has the fields of all its elements.
func (c *contract) value(prefix, path string, value any) {
	kind := ""
	switch v := value.(type) {
	case nil:
		return
	case map[string]any:
		kind = "object"
		for key, value := range v {
			if slices.Contains(momentary, key) {
				c.value("sometimes", "."+key, value)
			} else {
				c.value(prefix, path+"."+key, value)
			}
		}
	case []any:
		kind = "array"
		for _, value := range v {
			c.value(prefix, path+"[]", value)
		}
	case float64:
		kind = "number"
	default:
		kind = fmt.Sprintf("%T", v)
	}
	if path != "" {
		c.add("%s %s %s", prefix, path, kind)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.fields[prefix+" "+path] = true
	}
}

// document adds the fields of JSON values, one after the other.
func (c *contract) document(prefix string, text []byte) {
	for d := json.NewDecoder(bytes.NewReader(text)); ; {
		var value any
		err := d.Decode(&value)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // the end may be cut off
			return
		}
		if err != nil {
			c.add("%s other", prefix)
			return
		}
		c.value(prefix, "", value)
	}
}

var (
	helpCommand = regexp.MustCompile(`^  ([a-z-]+) `)
	helpFlag    = regexp.MustCompile(`^ +(?:-(\w), )?--([a-z-]+)(?: (\w+))?(?:  |$)`)
)

// commands adds the commands of a program below one, with their flags, as its help lists them.
func (c *contract) commands(t testing.TB, binary string, command ...string) {
	t.Helper()
	help := tool(t, append(append([]string{binary}, command...), "--help")...)
	name := strings.Join(command, " ")
	c.add("command %s", name)
	part := ""
	for line := range strings.Lines(help) {
		line = strings.TrimRight(line, "\n")
		flag, child := helpFlag.FindStringSubmatch(line), helpCommand.FindStringSubmatch(line)
		switch {
		case strings.HasSuffix(line, ":") && !strings.HasPrefix(line, " "):
			part = line
		case line == "":
			part = ""
		case part == "Flags:" && flag != nil:
			c.add("flag %s --%s %s", name, flag[2], flag[3])
			if flag[1] != "" {
				c.add("flag %s -%s %s", name, flag[1], flag[3])
			}
		case part == "Aliases:":
			for alias := range strings.SplitSeq(strings.TrimSpace(line), ", ") {
				c.add("alias %s %s", name, alias)
			}
		case part == "Available Commands:" && child != nil:
			c.commands(t, binary, append(command[:len(command):len(command)], child[1])...)
		}
	}
}

// words returns the words of a command without its arguments: they are as in the script of
// the test, and a command has no child with the name of an argument.
func (c *contract) words(args []string) (command []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := range args {
		if c.facts["command "+strings.Join(args[:n+1], " ")] {
			command = args[:n+1]
		}
	}
	return command
}

// user is a program that uses a cluster with the commands of a release, and records what it
// sees.
type user struct {
	*contract
	tooNew []string // commands that may ask for a host of a newer release
	binary string
	doors  map[string]string // sockets between it and the hosts
	called map[string]bool
}

// run runs a command with --json.
func (u *user) run(ctx context.Context, host string, args ...string) (string, error) {
	command := strings.Join(u.words(args), " ")
	u.called[command] = true
	cmd := exec.Command(u.binary, append([]string{"--json", "--host", "unix:" + u.doors[host]}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader("\x1d"), &stdout, &stderr // it leaves a console
	err := e2e.StartChild(cmd)
	if err == nil {
		stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
		defer stop()
		err = cmd.Wait()
	}
	if err != nil && slices.Contains(u.tooNew, command) && strings.Contains(stdout.String()+stderr.String(), needsRelease) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("%v: %w: %s%s", args, err, stdout.String(), stderr.String())
	}
	if stdout.Len() > 0 && command != "vm console" {
		u.document("json "+command, stdout.Bytes())
	}
	return stdout.String(), nil
}

// fails runs a command that must fail, and records how.
func (u *user) fails(t testing.TB, host string, args ...string) {
	t.Helper()
	_, err := u.run(t.Context(), host, args...)
	if err == nil {
		t.Errorf("%v did not fail", args)
		return
	}
	var said struct {
		Error struct {
			Code string `json:"code"`
		} `json:"error"`
	}
	text := err.Error()
	text = text[strings.Index(text, "{"):]
	check(t, json.Unmarshal([]byte(text), &said))
	u.add("fails %d %s %s", exitCode(err), said.Error.Code, strings.Join(args, " "))
	u.document("error", []byte(text))
}

// needsRelease is in the hint of a command that the host does not know.
const needsRelease = "it needs a host of the release of this program"

// maxRecorded is how much of an answer is recorded.
const maxRecorded = 1 << 20

// recorded is the body of an answer. What is read from it is recorded when it is closed.
type recorded struct {
	io.ReadCloser
	text bytes.Buffer
	done func(text []byte)
}

func (r *recorded) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.text.Write(p[:min(n, maxRecorded-r.text.Len())])
	return n, err
}

func (r *recorded) Close() error {
	r.done(r.text.Bytes())
	return r.ReadCloser.Close()
}

// door opens a socket through which a program reaches a host, and records all answers.
func (u *user) door(t testing.TB, host, socket string) {
	t.Helper()
	own := socket + ".door"
	l, err := net.Listen("unix", own)
	check(t, err)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	proxy := &httputil.ReverseProxy{
		Rewrite:        func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "host"}) },
		Transport:      transport,
		FlushInterval:  -1, // at once
		ModifyResponse: u.answer,
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/console") { // the proxy lets nobody upgrade who did not ask for it
			r.Header.Set("Connection", "Upgrade")
			r.Header.Set("Upgrade", "scstore-console")
		}
		// An early answer would close the body while the proxy still reads its end.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the client is gone
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	})}
	go func() { _ = server.Serve(l) }() // until it is closed
	t.Cleanup(func() {
		check(t, server.Close())
		transport.CloseIdleConnections()
	})
	u.doors[host] = own
}

// answer records the answer to a request.
func (u *user) answer(r *http.Response) error {
	route := strings.Split(r.Request.URL.EscapedPath(), "/") // "", v1, volumes, NAME, snapshot
	for i := 3; i < len(route) && route[1] == "v1"; i += 2 {
		route[i] = "*"
	}
	prefix := "http " + r.Request.Method + " " + strings.Join(route, "/")
	if r.StatusCode >= http.StatusBadRequest {
		return nil
	}
	u.add("%s %d", prefix, r.StatusCode)
	if r.StatusCode != http.StatusSwitchingProtocols {
		r.Body = &recorded{ReadCloser: r.Body, done: func(text []byte) {
			if bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("[")) {
				u.document(prefix, text)
			}
		}}
	}
	return nil
}

var (
	metricType   = regexp.MustCompile(`(?m)^# TYPE ((?:scstore|process)_\S+) (\S+)$`)
	metricSample = regexp.MustCompile(`(?m)^(scstore_\w+)\{(.*)\} \S+$`)
	metricLabel  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// metrics adds the metrics of a host, with the names of their labels.
func (u *user) metrics(t testing.TB, host string) {
	t.Helper()
	text := tool(t, "curl", "-sS", "--unix-socket", u.doors[host], "http://host/metrics")
	for _, m := range metricType.FindAllStringSubmatch(text, -1) {
		u.add("metric %s %s", m[1], m[2])
	}
	for _, m := range metricSample.FindAllStringSubmatch(text, -1) {
		for _, label := range metricLabel.FindAllStringSubmatch(m[2], -1) {
			u.add("metric %s{%s}", m[1], label[1])
		}
	}
}

// list returns the facts in order.
func (c *contract) list() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]string, 0, len(c.facts))
	for fact := range c.facts {
		all = append(all, fact)
	}
	slices.Sort(all)
	return all
}

func TestContract_LacksWhatIsGoneOrOfAnotherType(t *testing.T) {
	c := newContract()
	c.add("command kept")
	c.document("json kept", []byte(`{"kept": 1, "other": "1", "in": {"kept": true}, "empty": [], "hint": 1}`))
	gone := []string{"command gone", "json kept .other number", "json kept .in.gone bool", "json kept .gone object", "sometimes .hint string"}
	holds := []string{"command kept", "json kept .kept number", "json kept .in.kept bool", "json kept .gone.field string", "json kept .empty[] object", "json kept .empty[].field string", "sometimes .problem string"}
	if got := c.lacks(append(holds, gone...)); !slices.Equal(got, gone) {
		t.Errorf("got %q, want %q", got, gone)
	}
}
