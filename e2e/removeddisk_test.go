package e2e_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/cluster/peers"
	"scstore/internal/testkit"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// The ports for clients with TLS.
const (
	apiTLSPort = 7443
	nbdTLSPort = 10809
)

var tlsFlags = []string{"--api", fmt.Sprintf("https://:%d", apiTLSPort), "--nbd", fmt.Sprintf("nbds://:%d", nbdTLSPort)}

// removedDisk has the folder of the voter at site c, which was removed, and tries its secrets at the host of site a.
type removedDisk struct {
	s      *e2e.Sites
	keys   *authority.Keys
	target authority.Identity
}

// TestRemovedDisk_OpensNothing also shows what the same folder opens in release 0.5, so that the attempts are known to be real.
//
//test:slow
func TestRemovedDisk_OpensNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		binary string
		opens  []string
	}{
		"this release": {binary: program},
		"release 0.5":  {binary: releasedProgram(t, "46449f0"), opens: []string{"as a new host", "as another member"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := removeVoter(t, c.binary)
			var opened []string
			for way, try := range d.ways(t) {
				err := try()
				t.Logf("%s: %v", way, err)
				if err == nil {
					opened = append(opened, way)
				}
			}
			differs(t, "what the folder opens", sorted(opened), sorted(c.opens))
			check(t, d.asClient(t, d.issued(t), "https")) // The attempts with TLS fail for no other reason.
			check(t, d.asClient(t, d.issued(t), "nbds"))
		})
	}
}

func removeVoter(t *testing.T, binary string) *removedDisk {
	s := openSites(t, e2e.SitesOptions{Binary: binary, RTT: time.Millisecond, Flags: tlsFlags})
	at(t, s, "a", "volume", "create", "disk", "--size", "1M")
	at(t, s, "a", "user", "add", "root", "--role", "admin", "--cluster", "--no-password")
	d := &removedDisk{s: s, target: identityAt(t, s, "a")}
	testkit.Eventually(t, "the voter has the authority's key", func() bool {
		_, err := os.Stat(filepath.Join(s.Folder("c"), "keys", "authority.key"))
		return err == nil
	})
	check(t, s.Stop("c"))
	at(t, s, "a", "host", "remove", e2e.HostName("c"))
	var err error
	d.keys, err = authority.Load(filepath.Join(s.Folder("c"), "keys"))
	check(t, err)
	return d
}

// identityAt returns what every host's log says about the host of a site.
func identityAt(t testing.TB, s *e2e.Sites, site string) authority.Identity {
	t.Helper()
	id, err := authority.Check(filepath.Join(s.Folder(site), "keys"))
	check(t, err)
	return id
}

// ways returns the attempts by name. Each returns nil if it gets in.
func (d *removedDisk) ways(t *testing.T) map[string]func() error {
	madeUp := authority.Identity{Cluster: d.target.Cluster, Disk: scstore.StoreID{1}, Host: "new"}
	return map[string]func() error{
		"as itself":              func() error { return d.asHost(t, d.keys) },
		"as a new host":          func() error { return d.asHost(t, d.signed(t, madeUp)) },
		"as another member":      func() error { return d.asHost(t, d.signed(t, identityAt(t, d.s, "b"))) },
		"joins with its token":   func() error { return d.join(t, func(*authority.Token) {}) },
		"joins with a new one":   func() error { return d.join(t, func(token *authority.Token) { token.Secret[0]++ }) },
		"as a client of the API": func() error { return d.asClient(t, d.signedAccount(t), "https") },
		"as a client of NBD":     func() error { return d.asClient(t, d.signedAccount(t), "nbds") },
	}
}

// signed returns the keys of any host, with a certificate that the authority's key in the folder has signed.
func (d *removedDisk) signed(t testing.TB, id authority.Identity) *authority.Keys {
	admission, err := authority.NewAdmission(t.TempDir(), time.Now())
	check(t, err)
	der, err := d.keys.Authority().Issue(admission.Request(), id, time.Now(), authority.DefaultLifetime)
	check(t, err)
	keys, err := admission.Install(d.keys.Authority(), id, der)
	check(t, err)
	return keys
}

// asHost connects as a peer, and changes the volume through the API between hosts.
func (d *removedDisk) asHost(t testing.TB, keys *authority.Keys) error {
	ctx, cancel := context.WithTimeout(t.Context(), sitesPatience)
	defer cancel()
	conn, err := d.s.ListenPacket(ctx, "c", 0)
	check(t, err)
	network, err := quicnet.Open(ctx, quicnet.Options{
		Keys: keys, Conn: conn, Incarnation: 1, Boot: 1000,
		Resolve: func(context.Context, scstore.StoreID) ([]string, error) {
			return []string{d.s.Addr("a", e2e.HostPort)}, nil
		},
	})
	check(t, err)
	defer func() { check(t, network.Close()) }()
	peer, err := network.Meet(ctx, d.target.Disk)
	if err != nil {
		return err
	}
	client := peers.Client(network, peer)
	defer client.Close()
	if _, err := client.Resize(ctx, "disk", 2*mib); err != nil {
		t.Errorf("the connection was accepted, but not the call: %v", err)
	}
	return nil
}

// join starts a new host with the token with which the removed one has joined, after a change.
func (d *removedDisk) join(t testing.TB, edit func(*authority.Token)) error {
	used, err := os.ReadFile(d.s.Folder("c") + ".token")
	check(t, err)
	token := change(t, string(used), edit)
	host, err := d.s.Serve(t.Context(), "c", t.TempDir(), "--name", "new", "--listen", d.s.Addr("c", newPort), "--join", token)
	if err == nil {
		check(t, host.Kill())
	}
	return err
}

// signedAccount returns a folder with a certificate for the admin, which the authority's key in the folder has signed.
func (d *removedDisk) signedAccount(t testing.TB) (dir string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "root"}}, key)
	check(t, err)
	cert, err := d.keys.Authority().Certify(request, time.Now())
	check(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	dir = t.TempDir()
	for name, block := range map[string]pem.Block{
		api.FileAuthority:   {Type: "CERTIFICATE", Bytes: d.keys.Authority().Certificate()},
		api.FileCertificate: {Type: "CERTIFICATE", Bytes: cert},
		api.FileKey:         {Type: "PRIVATE KEY", Bytes: secret},
	} {
		check(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&block), 0o600))
	}
	return dir
}

// issued returns a folder with a certificate that the cluster has issued.
func (d *removedDisk) issued(t testing.TB) (dir string) {
	dir = t.TempDir()
	at(t, d.s, "a", "nbd", "certificate", "root", dir)
	return dir
}

func (d *removedDisk) asClient(t testing.TB, dir, scheme string) error {
	_, err := asClient(t, d.s, dir, scheme)
	return err
}

// asClient lists the volumes, or reads the volume "disk", at the host of site a with the certificate in a folder.
func asClient(t testing.TB, s *e2e.Sites, dir, scheme string) (said string, err error) {
	argv := []string{program, "--host", "https://" + s.Addr("a", apiTLSPort) + "#" + dir, "volume", "ls"}
	if scheme == "nbds" {
		argv = []string{"nbdcopy", "nbds://" + s.Addr("a", nbdTLSPort) + "/disk?tls-certificates=" + dir, "null:"}
	}
	out, err := s.Command(t.Context(), "c", argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return string(out), err
}

//test:slow
func TestRemovedDisk_TheUserIsToldWhatItKnew(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: time.Millisecond, Names: []string{"a", "b", "c", "d"}})
	dir := t.TempDir()
	at(t, s, "a", "volume", "create", "disk", "--size", "1M")
	written := &chain{blocks: 256}
	written.writeAll(t, s.Host("a").URL("disk"), 10)
	at(t, s, "a", "backup", "target", "add", "nas", filepath.Join(dir, "nas"), "--key-file", filepath.Join(dir, "old.key"))
	at(t, s, "a", "backup", "set", "/", "--to", "nas", "--keep", "30d")
	at(t, s, "a", "backup", "now")
	check(t, s.Stop("c"))
	check(t, s.Stop("d"))

	var removal api.HostRemoval
	check(t, json.Unmarshal([]byte(at(t, s, "a", "--json", "host", "remove", "c1")), &removal))
	var secrets []string
	for _, secret := range removal.Secrets {
		secrets = append(secrets, strings.TrimSpace(string(secret.Kind)+" "+secret.Name))
	}
	differs(t, "the secrets", secrets, []string{"authority", "backup_key nas"})
	if removal.Encryption == api.EncryptionUnknown || !strings.Contains(strings.Join(removal.Warnings, "\n"), "d1") {
		t.Errorf("the removal does not say how the disk is encrypted, or that d1 has missed it: %+v", removal)
	}

	at(t, s, "a", "backup", "target", "add", "nas2", filepath.Join(dir, "nas2"), "--key-file", filepath.Join(dir, "new.key"))
	at(t, s, "a", "backup", "set", "/", "--to", "nas2", "--keep", "30d")
	at(t, s, "a", "backup", "unset", "/", "--to", "nas")
	at(t, s, "a", "backup", "restore", "disk", "--from", "nas", "--as", "restored")
	written.expect(t, s.Host("a").URL("restored"), written.acked, written.acked)
}
