package host

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/propagate/quicnet/authority"
)

// makePair returns a certificate that signs itself, and its key, in PEM form.
func makePair(t *testing.T, name string) (cert, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return []byte(certificatePEM(der)), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
}

// must fails the test if any step failed.
func must(t *testing.T, steps ...error) {
	t.Helper()
	if err := errors.Join(steps...); err != nil {
		t.Fatal(err)
	}
}

func TestOwnCertificate_FollowsEveryKindOfReplacement(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	write := func(folder, name string) {
		cert, key := makePair(t, name)
		must(t, os.MkdirAll(at(folder), 0o700), os.WriteFile(at(folder+"/tls.crt"), cert, 0o600), os.WriteFile(at(folder+"/tls.key"), key, 0o600))
	}
	// As Kubernetes does: files are links into a folder that is a link.
	write("v1", "first")
	must(t, os.Symlink("v1", at("data")), os.Symlink("data/tls.crt", at("tls.crt")), os.Symlink("data/tls.key", at("tls.key")))
	own := &ownCertificate{cert: at("tls.crt"), key: at("tls.key"), log: slog.New(slog.DiscardHandler)}
	want := func(name, after string) {
		t.Helper()
		if got, err := own.get(nil); err != nil || got.Leaf.Subject.CommonName != name {
			t.Fatalf("after %s: got %+v, %v, want %s", after, got, err, name)
		}
	}
	want("first", "the start")
	write("v2", "second")
	must(t, os.Symlink("v2", at("new")), os.Rename(at("new"), at("data")))
	want("second", "another link")
	write("v2", "third")
	want("third", "writing the files")
	cert, key := makePair(t, "fourth")
	must(t, os.WriteFile(at("x"), cert, 0o600), os.Rename(at("x"), at("tls.crt")))
	want("third", "replacing one file of two")
	must(t, os.WriteFile(at("x"), key, 0o600), os.Rename(at("x"), at("tls.key")))
	want("fourth", "renaming files")
	must(t, os.WriteFile(at("tls.crt"), cert[:100], 0o600))
	want("fourth", "half of a write")
	must(t, os.Remove(at("tls.crt")))
	want("fourth", "removing a file")
	write(".", "fifth")
	want("fifth", "the next certificate")

	broken := &ownCertificate{cert: at("v1/tls.crt"), key: at("v2/tls.key"), log: slog.New(slog.DiscardHandler)}
	if got, err := broken.get(nil); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("files that do not belong together at the start: %v, %v", got, err)
	}
}

// openSecure opens a host whose listeners with TLS are served.
func openSecure(t *testing.T, o Options) *Host {
	t.Helper()
	o.Dir, o.Version, o.APITLS, o.NBDTLS = t.TempDir(), "test", "https://127.0.0.1:0", "nbds://127.0.0.1:0"
	h, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- h.Serve(ctx) }()
	t.Cleanup(func() {
		stop()
		must(t, <-served, h.Close())
	})
	return h
}

// enter asks the API with a certificate for an account that was signed at some time, or for the zero time
// with one that the host issues.
func enter(t *testing.T, h *Host, account string, signedAt time.Time) error {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: account}}, key)
	must(t, err)
	by := h.cluster.Net().Authority()
	der, err := by.Certify(request, signedAt)
	must(t, err)
	if signedAt.IsZero() {
		cert, err := h.Certify(t.Context(), account, api.NewCertificate{Request: request})
		must(t, err)
		block, _ := pem.Decode([]byte(cert.Certificate))
		der = block.Bytes
		if _, err := h.Known(t.Context(), nil, string(der)); !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("a certificate as a token: %v", err)
		}
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	dir := t.TempDir()
	must(t, err,
		os.WriteFile(filepath.Join(dir, api.FileAuthority), []byte(certificatePEM(by.Certificate())), 0o600),
		os.WriteFile(filepath.Join(dir, api.FileCertificate), []byte(certificatePEM(der)), 0o600),
		os.WriteFile(filepath.Join(dir, api.FileKey), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600))
	a := h.SecureAddrs()[0]
	a.Authority = dir
	c := api.NewClient(a)
	defer c.Close()
	_, err = c.Status(t.Context())
	return err
}

func TestHost_KnowsAccountsByTheirCertificates(t *testing.T) {
	h := openSecure(t, Options{})
	_, err := h.AddUser(t.Context(), api.AddUser{Name: "bob", Role: scstore.RoleReader})
	must(t, err, enter(t, h, "bob", time.Time{}))
	if err := enter(t, h, "bob", wallclock.Now()); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("with a certificate that the state does not list: %v", err)
	}
	if err := enter(t, h, "bob", wallclock.Now().Add(-authority.AccountLifetime-time.Hour)); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("with a certificate that has ended: %v", err)
	}
	c := api.NewClient(h.SecureAddrs()[0])
	defer c.Close()
	if _, err := c.Status(t.Context()); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("without a certificate: %v", err)
	}
	if _, err := h.Certify(t.Context(), "bob", api.NewCertificate{Request: []byte("x")}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a request that is none: %v", err)
	}
}

func TestHost_RenewsTheCertificateOfItsServers(t *testing.T) {
	h := openSecure(t, Options{})
	c := &issuedCertificate{h: h}
	c.keep(t.Context())
	first := c.now.Load()
	c.keep(t.Context())
	if first == nil || c.now.Load() != first {
		t.Fatal("a new certificate without need")
	}
	c.names = []string{"former"}
	c.keep(t.Context())
	second := c.now.Load()
	if second == first {
		t.Error("other names, and the same certificate")
	}
	old := *second
	old.Leaf = &x509.Certificate{NotAfter: wallclock.Now().Add(authority.DefaultLifetime/2 - time.Minute)}
	c.now.Store(&old)
	c.keep(t.Context())
	if c.now.Load() == &old {
		t.Error("half of its life is over, and it stays")
	}
}

func TestHost_FindsRecordsByTheirIDs(t *testing.T) {
	h, ctx := open(t, t.TempDir()), t.Context()
	v, err := h.CreateVolume(ctx, api.CreateVolume{Name: "prod/web1", SizeBytes: scstore.BlockSize})
	must(t, err)
	n, err := h.CreateNetwork(ctx, api.CreateNetwork{Name: "blue", Subnet: "10.99.0.0/24"})
	must(t, err)
	all, err := h.Cluster(ctx)
	must(t, err)
	host, id := all.Hosts[0], v.ID.String()
	if host.ID != host.Disk || all.Sites[0].ID != all.Sites[0].Name || n.ID != strconv.Itoa(int(n.VNI)) {
		t.Errorf("ids %q, %q, %q", host.ID, all.Sites[0].ID, n.ID)
	}
	check := func(kind api.Record, id, want string) {
		t.Helper()
		if got := h.NameOf(ctx, kind, id); got != want {
			t.Errorf("%s %s: got %q, want %q", kind, id, got, want)
		}
	}
	check(api.RecordVolume, id, "prod/web1")
	check(api.RecordVolume, id+"@monday", "prod/web1@monday")
	check(api.RecordVolume, "prod/web1", "prod/web1")
	check(api.RecordVolume, scstore.RootFolder.String(), scstore.RootFolder.String())
	check(api.RecordVM, id, id)
	check(api.RecordNetwork, n.ID, "blue")
	check(api.RecordHost, host.ID, host.Name)
	check(api.RecordPlace, host.ID, host.Site+"/"+host.Name)
	check(api.RecordPlace, host.Site, host.Site)
	if _, err := h.CreateVolume(ctx, api.CreateVolume{Name: id, SizeBytes: scstore.BlockSize}); err != nil {
		t.Fatal(err)
	}
	check(api.RecordVolume, id, id)
	check(api.RecordVolume, id+"@monday", id+"@monday")
}

func certificatePEM(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}
