// Package notice asks a cloud provider whether it is about to take this machine. It contacts only the address
// that it was given, or the provider's own if that was named. It uses no proxy and follows no redirect.
//
// Sources: AWS, "Spot Instance interruption notices" and "Scheduled events"; Google Cloud, "Create and use Spot
// VMs" and "Query metadata server for maintenance event notices"; Azure, "Scheduled Events for Linux VMs".
package notice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"scstore"
)

const (
	// DefaultTime is what a machine has left after a notice without a time. It is that of a preemption at Google Cloud.
	DefaultTime = 30 * time.Second
	// MaxAnswerBytes limits an answer of the provider.
	MaxAnswerBytes = 64 << 10
	// Horizon is how long before its time an event becomes a notice. Maintenance is announced days ahead.
	Horizon = time.Hour

	answerTimeout = 2 * time.Second
	linkLocal     = "http://169.254.169.254" // of AWS and Azure
)

// Notice is what a provider has announced. The zero value is nothing.
type Notice struct {
	Leaves bool      // it takes the machine; else it only warns that it may
	By     time.Time // zero if it does not say
	Why    string    // for people

	Left   time.Duration // from when it appears, if the provider documents that in the place of By
	AtOnce bool          // there is no time at all, whatever By says
}

// Deadline returns when the machine ends, for a notice that has appeared now. usual is the time that is left if
// the provider names none, or one that has passed by this machine's clock.
func (n Notice) Deadline(now time.Time, usual time.Duration) time.Time {
	switch {
	case n.AtOnce:
		return now
	case n.By.After(now):
		return n.By
	}
	return now.Add(cmp.Or(n.Left, usual))
}

// provider asks in the form of one provider.
type provider interface {
	// ask returns the notice that ends the machine first. sure: the answer proves that this is the provider.
	ask(ctx context.Context, c *client) (n Notice, sure bool, err error)
}

// Source is a provider's metadata service. Not safe for concurrent use.
type Source struct {
	client    client
	providers []provider // that it may be
}

// New returns the service of aws, gcp or azure, or one at a URL. At a URL it finds out the provider from the
// answers, unless the text is PROVIDER=URL. It contacts nobody yet. Errors: ErrInvalid.
func New(text string) (*Source, error) {
	all := map[string]provider{"aws": &aws{}, "gcp": gcp{}, "azure": &azure{}}
	name, address, _ := strings.Cut(strings.TrimSpace(text), "=")
	name = strings.ToLower(name)
	s := &Source{providers: []provider{all[name]}}
	switch {
	case all[name] == nil:
		address, s.providers = strings.TrimSpace(text), []provider{all["aws"], all["gcp"], all["azure"]}
	case !strings.Contains(text, "="):
		address = map[string]string{"aws": linkLocal, "gcp": "http://metadata.google.internal", "azure": linkLocal}[name]
	}
	if u, err := url.Parse(address); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" {
		return nil, scstore.Hint(fmt.Errorf("notices from %.80q: %w", text, scstore.ErrInvalid), "write aws, gcp, azure, or the URL of a compatible metadata service, like http://127.0.0.1:1338")
	}
	s.client = client{strings.TrimSuffix(strings.TrimRight(address, "/"), gcpPath), &http.Client{
		Transport:     &http.Transport{IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	return s, nil
}

// Ask returns the present notice. After an error nothing is known, so an earlier notice still holds. It can be
// repeated. Errors: ErrUnreachable.
func (s *Source) Ask(ctx context.Context) (Notice, error) {
	var errs []error
	for _, p := range s.providers {
		n, sure, err := p.ask(ctx, &s.client)
		if sure {
			s.providers = []provider{p}
		}
		if err == nil && len(s.providers) == 1 {
			return n, nil
		}
		if errs = append(errs, err); sure {
			break
		}
	}
	if err := errors.Join(errs...); err != nil {
		return Notice{}, fmt.Errorf("notices from %s: %v: %w", s.client.base, err, scstore.ErrUnreachable)
	}
	return Notice{}, nil
}

// Close closes its connections.
func (s *Source) Close() { s.client.http.CloseIdleConnections() }

type client struct {
	base string
	http *http.Client
}

// request is one question. The zero value of each field but path is its default.
type request struct {
	method, path  string
	header, value string
	timeout       time.Duration
}

// statusError is an answer other than 200 and 404.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("status %d", int(e)) }

// send returns the answer. found is false for 404.
func (c *client) send(ctx context.Context, r request) (answer string, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(r.timeout, answerTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, r.method, c.base+r.path, nil)
	if err != nil {
		return "", false, err
	}
	if r.value != "" {
		req.Header.Set(r.header, r.value)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return "", false, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, MaxAnswerBytes+1))
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return "", false, nil
	case resp.StatusCode != http.StatusOK:
		err = statusError(resp.StatusCode)
	case len(body) > MaxAnswerBytes:
		err = fmt.Errorf("more than %d bytes", MaxAnswerBytes)
	}
	if err != nil {
		return "", false, fmt.Errorf("%s: %w", r.path, err)
	}
	return strings.TrimSpace(string(body)), true, nil
}

// garbled is the error for an answer that is not in the provider's form.
func garbled(answer string) error { return fmt.Errorf("an answer of another form: %.60q", answer) }

// first returns the notice that matters more: the earlier end, else a warning.
func first(a, b Notice) Notice {
	if a == (Notice{}) || b.Leaves && (!a.Leaves || b.By.Before(a.By)) {
		return b
	}
	return a
}
