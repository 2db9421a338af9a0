package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// fingerprintAt returns the fingerprint of the authority with which a host serves clients.
func fingerprintAt(t testing.TB, s *e2e.Sites, site string) string {
	t.Helper()
	var status api.Status
	check(t, json.Unmarshal([]byte(at(t, s, site, "--json", "status")), &status))
	_, fingerprint, _ := strings.Cut(status.APITLS, "#")
	return fingerprint
}

// flushSteadily writes and flushes the volume "disk" at site a. It returns the count of flushes, and a function that ends them.
func flushSteadily(t *testing.T, s *e2e.Sites, written *chain) (flushes *atomic.Uint64, stop func()) {
	client, ended := dial(t, s.Host("a").URL("disk")), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	flushes = new(atomic.Uint64)
	go func() {
		var err error
		for err == nil && ctx.Err() == nil {
			err = errors.Join(written.write(t.Context(), client), client.Flush(t.Context()))
			flushes.Add(1)
			time.Sleep(5 * time.Millisecond) // The processors are for the hosts, too.
		}
		ended <- errors.Join(err, client.Close())
	}()
	return flushes, func() {
		cancel()
		check(t, <-ended)
	}
}

// markSteadily boots a guest at site a, which writes and flushes one mark after the other to a volume. The result stops it, and returns
// what the guest has written.
func markSteadily(t *testing.T, s *e2e.Sites, volume string) (stop func() (marks []byte)) {
	t.Cleanup(func() { check(t, e2e.KillMachines(s.Folder("a"))) })
	boot, err := shellFiles()
	check(t, err)
	at(t, s, "a", append([]string{"vm", "create", "prod/marker", "--size", "1M", "--memory", "256M"}, boot...)...)
	at(t, s, "a", "vm", "attach", "prod/marker", volume)
	guest := booted(t, s, "a", "prod/marker", "vm", "start")
	guest.do(`wait_for 'ls /dev/vdb'; (until [ -e /run/stop ]; do n=$((n + 1)); echo $n >>/run/marks; ` +
		`dd if=/run/marks of=/dev/vdb conv=fsync 2>>/run/said || : >/run/failed; sleep 0.2; done; : >/run/ended) & true`)
	return func() (marks []byte) {
		guest.do(`: >/run/stop; wait_for 'ls /run/ended'; [ ! -e /run/failed ]`)
		guest.say(`count echo @beat $(wc -l </run/marks).`)
		for n := range guest.beats(func(int) bool { return true }).last {
			marks = fmt.Appendln(marks, n+1)
		}
		return marks
	}
}

// A guest and an NBD client are at site a, and their sync copies at b. The guest's disks inherit that placement. The host at d is down
// during each replacement. The host that runs the command is killed at each step, and so is the host with the copies.
//
//test:slow
func TestAuthority_IsReplacedUnderAGuestWithKillsAndAHostDown(t *testing.T) {
	t.Parallel()
	binary, err := programWithFailpoints()
	check(t, err)
	points := t.TempDir()
	s := openSites(t, e2e.SitesOptions{
		Binary: binary, RTT: 4 * time.Millisecond, Names: []string{"a", "b", "c", "d"}, Flags: tlsFlags,
		Env: func(site string) []string { return []string{"SCSTORE_FAILPOINTS=" + filepath.Join(points, site)} },
	})
	at(t, s, "a", "volume", "create", "disk", "--size", "1M")
	written := &chain{blocks: 256}
	flushes, stop := flushSteadily(t, s, written)
	seen := map[string]bool{fingerprintAt(t, s, "a"): true}
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b", "--mode", "sync", "--degrade-after", "never")
	at(t, s, "a", "volume", "create", "prod/marks", "--size", "2M")
	at(t, s, "a", "placement", "set", "prod/", "--replicas", "b", "--mode", "sync", "--degrade-after", "never")
	stopGuest := markSteadily(t, s, "prod/marks")

	for _, kill := range []struct{ site, point string }{
		{"c", "authority:created"}, {"c", "authority:adopting"}, {"c", "authority:staged"}, {"c", "authority:certified"},
		{"c", "authority:adopted"}, {"b", "authority:staged"}, {"b", "authority:certified"}, {"b", "authority:adopted"},
	} {
		check(t, s.Stop("d"))
		check(t, os.MkdirAll(filepath.Join(points, kill.site), 0o700))
		check(t, os.WriteFile(filepath.Join(points, kill.site, kill.point), []byte("kill"), 0o600))
		interrupted := replaceInBackground(t, s, "c")
		<-s.Host(kill.site).Exited()
		interrupted.end(os.Interrupt)
		check(t, s.Kill(kill.site))
		check(t, s.Start(t.Context(), kill.site))
		check(t, s.WaitReady(t.Context(), kill.site))

		repeated := replaceInBackground(t, s, "a")
		repeated.awaitWord("adopt the new authority: d1 (it does not answer)")
		before := flushes.Load()
		testkit.Eventually(t, "the guest flushes while the command waits", func() bool { return flushes.Load() > before+10 })
		check(t, s.Start(t.Context(), "d"))
		fingerprint := repeated.result()
		for _, site := range s.Names() {
			if got := fingerprintAt(t, s, site); got != fingerprint || seen[got] {
				t.Fatalf("after a kill of %s at %s, site %s has the authority %s, want the new one %s", kill.site, kill.point, site, got,
					fingerprint)
			}
		}
		seen[fingerprint] = true
	}
	stop()
	marks := stopGuest()
	check(t, s.Kill("a"))
	expectExportWarning(t, s, "b", "prod/marks")
	promote(t, s, "prod/marks", "b")
	if copied := at(t, s, "b", "volume", "export", "prod/marks", "-"); len(marks) == 0 || !strings.HasPrefix(copied, string(marks)) {
		t.Errorf("the guest has flushed %d bytes, but the copy has %q", len(marks), strings.TrimRight(copied, "\x00"))
	}
	promote(t, s, "disk", "b")
	written.expect(t, s.Host("b").URL("disk"), written.acked, written.acked)
}

// replacement is a command that replaces the authority.
type replacement struct {
	t         testing.TB
	out, said *lockedText
	end       func(os.Signal) // sends a signal, and waits for the end
	wait      func() error
}

func replaceInBackground(t testing.TB, s *e2e.Sites, site string, flags ...string) *replacement {
	r := &replacement{t: t, out: new(lockedText), said: new(lockedText)}
	flags = append(flags, "--host", "unix:"+filepath.Join(s.Folder(site), "api.sock"), "cluster", "replace-authority")
	cmd := s.Command(t.Context(), site, program, flags...)
	cmd.Stdout, cmd.Stderr = r.out, r.said
	check(t, cmd.Start())
	r.wait = cmd.Wait
	r.end = func(signal os.Signal) {
		_ = cmd.Process.Signal(signal) // It may have ended with its host.
		if cmd.Wait() == nil {
			t.Errorf("the command has succeeded although a host is down: %s", r.said)
		}
	}
	return r
}

func (r *replacement) awaitWord(words string) {
	r.t.Helper()
	wait := testkit.Wait{Limit: sitesPatience, Explain: func() { r.t.Log(r.said) }}
	wait.Until(r.t, "the command says "+words, func() bool { return strings.Contains(r.said.String(), words) })
}

func (r *replacement) result() (fingerprint string) {
	r.t.Helper()
	if err := r.wait(); err != nil {
		r.t.Fatalf("%v: %s", err, r.said)
	}
	return strings.TrimSpace(r.out.String())
}

// The wait outlasts the command's --timeout, which is for hosts that should answer.
//
//test:slow
func TestAuthority_AClientThatHangsUpFinishesTheSameReplacement(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: time.Millisecond, Flags: tlsFlags})
	check(t, s.Stop("c"))
	dropped := replaceInBackground(t, s, "a", "--timeout", "2s")
	dropped.awaitWord("authority: c1 (it does not answer)")
	time.Sleep(5 * time.Second)
	if strings.Contains(dropped.said.String(), "hint") {
		t.Fatalf("the command has given up: %s", dropped.said)
	}
	dropped.end(os.Kill)
	next := fingerprintAt(t, s, "a")
	check(t, s.Start(t.Context(), "c"))
	testkit.Eventually(t, "the host that was down has the new authority", func() bool { return fingerprintAt(t, s, "c") == next })
	if said := at(t, s, "b", "doctor"); !strings.Contains(said, "replacement of the certificate authority is not finished") {
		t.Errorf("doctor says:\n%s", said)
	}
	differs(t, "the authority after the repetition", strings.TrimSpace(at(t, s, "b", "cluster", "replace-authority")), next)
}

//test:slow
func TestAuthority_ClientsAreToldHowToTrustTheNewOne(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: time.Millisecond, Flags: tlsFlags})
	at(t, s, "a", "volume", "create", "disk", "--size", "1M")
	at(t, s, "a", "user", "add", "root", "--role", "admin", "--cluster", "--no-password")
	dir, former := t.TempDir(), fingerprintAt(t, s, "a")
	at(t, s, "a", "nbd", "certificate", "root", dir)
	token := strings.TrimSpace(at(t, s, "a", "token", "new", "root"))
	withToken := func(fingerprint string) (string, error) {
		cmd := s.Command(t.Context(), "c", program, "--host", "https://"+s.Addr("a", apiTLSPort)+"#"+fingerprint, "volume", "ls")
		cmd.Env = append(os.Environ(), "SCSTORE_TOKEN="+token)
		said, err := cmd.CombinedOutput()
		return string(said), err
	}

	at(t, s, "b", "cluster", "replace-authority", "--dry-run")
	differs(t, "the authority after a dry run", fingerprintAt(t, s, "a"), former)
	r := decoded[api.AuthorityReplacement](t, at(t, s, "b", "--json", "cluster", "replace-authority"))
	differs(t, "the accounts with certificates", r.Certificates, []string{"root"})

	if said, err := withToken(former); err == nil || !strings.Contains(said, "scstore login https://") {
		t.Errorf("with the former fingerprint: %v: %s", err, said)
	}
	if said, err := withToken(r.Fingerprint); err != nil {
		t.Errorf("with the new fingerprint: %v: %s", err, said)
	}
	if said, err := asClient(t, s, dir, "https"); err == nil || !strings.Contains(said, "scstore nbd certificate") {
		t.Errorf("with the former certificate: %v: %s", err, said)
	}
	current, err := os.ReadFile(filepath.Join(s.Folder("a"), "keys", "authority.pem"))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, api.FileAuthority), current, 0o600))
	if _, err := asClient(t, s, dir, "nbds"); err == nil {
		t.Error("a certificate of the former authority reads an export")
	}
	at(t, s, "c", "nbd", "certificate", "root", dir)
	for _, scheme := range []string{"https", "nbds"} {
		_, err := asClient(t, s, dir, scheme)
		check(t, err)
	}
	joining := strings.TrimSpace(at(t, s, "c", "host", "token", "--site", "b"))
	host, err := s.Serve(t.Context(), "b", t.TempDir(), "--name", "b2", "--listen", s.Addr("b", newPort), "--join", joining)
	check(t, err)
	run(t, host, "status", "--wait")
	check(t, host.Stop())
}
