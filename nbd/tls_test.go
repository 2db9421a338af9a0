package nbd_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// signer is an authority with its key.
type signer struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// sign returns a certificate for 127.0.0.1 with its key. Without an authority it signs itself.
func sign(t testing.TB, by *signer, name string, ends time.Time) *signer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: ends,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, BasicConstraintsValid: true, IsCA: by == nil,
	}
	if by == nil {
		template.KeyUsage, by = x509.KeyUsageCertSign, &signer{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, by.cert, key.Public(), by.key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &signer{cert, key}
}

// folder writes the folder of a client that trusts an authority.
func (s *signer) folder(t testing.TB, authority *signer) string {
	t.Helper()
	dir := t.TempDir()
	key, err := x509.MarshalPKCS8PrivateKey(s.key)
	if err != nil {
		t.Fatal(err)
	}
	for name, block := range map[string]*pem.Block{
		"ca-cert.pem":     {Type: "CERTIFICATE", Bytes: authority.cert.Raw},
		"client-cert.pem": {Type: "CERTIFICATE", Bytes: s.cert.Raw},
		"client-key.pem":  {Type: "PRIVATE KEY", Bytes: key},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// known is exports for clients whose certificate has a common name.
type known struct {
	*exports
	name string
}

func (k known) check(ctx context.Context) error {
	state := nbd.TLSOf(ctx)
	if state == nil || len(state.PeerCertificates) == 0 || state.PeerCertificates[0].Subject.CommonName != k.name {
		return fmt.Errorf("only for %s: %w", k.name, scstore.ErrDenied)
	}
	return nil
}

func (k known) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if err := k.check(ctx); err != nil {
		return nil, err
	}
	return k.exports.List(ctx)
}

func (k known) Open(ctx context.Context, name string) (nbd.Export, error) {
	if err := k.check(ctx); err != nil {
		return nbd.Export{}, err
	}
	return k.exports.Open(ctx, name)
}

// serveTLS serves a device to bob, with TLS, and returns the address.
func serveTLS(t testing.TB, authority *signer, d blockdev.Device) string {
	t.Helper()
	return serveAs(t, sign(t, authority, "server", time.Now().Add(time.Hour)), d)
}

// serveAs is serveTLS with another certificate.
func serveAs(t testing.TB, own *signer, d blockdev.Device) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := nbd.NewServer(nbd.Options{Exports: known{&exports{devices: map[string]blockdev.Device{"disk": d}}, "bob"}})
	served := make(chan error, 1)
	go func() {
		served <- s.ServeTLS(context.Background(), l, &tls.Config{
			Certificates: []tls.Certificate{{Certificate: [][]byte{own.cert.Raw}, PrivateKey: own.key}}, ClientAuth: tls.RequestClientCert,
		})
	}()
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("ServeTLS: %v", err)
		}
	})
	return l.Addr().String()
}

func TestTLS_CopiesBothWaysForAKnownClient(t *testing.T) {
	const size = 32 * mib
	authority := sign(t, nil, "authority", time.Now().Add(time.Hour))
	d := nbdtest.NewMemDevice(size, false, nbdtest.Hooks{})
	url := "nbds://" + serveTLS(t, authority, d) + "/disk?tls-certificates="
	bob := sign(t, authority, "bob", time.Now().Add(time.Hour)).folder(t, authority)
	in, out := filepath.Join(t.TempDir(), "in"), filepath.Join(t.TempDir(), "out")
	content := sparseFile(t, in, size)
	tool(t, "nbdcopy", "--connections=4", "--flush", in, url+bob)
	if string(deviceBytes(t, d)) != string(content) {
		t.Error("the device differs from the file")
	}
	tool(t, "nbdcopy", "--connections=4", url+bob, out)
	if got, err := os.ReadFile(out); err != nil || string(got) != string(content) {
		t.Errorf("the file differs from the device: %v", err)
	}
}

func TestTLS_ClientsRefuseServersThatTheyCannotTrust(t *testing.T) {
	authority, other := sign(t, nil, "authority", time.Now().Add(time.Hour)), sign(t, nil, "other", time.Now().Add(time.Hour))
	bob := sign(t, authority, "bob", time.Now().Add(time.Hour)).folder(t, authority)
	for name, c := range map[string]struct {
		own  *signer
		good bool
	}{
		"a good one":               {sign(t, authority, "server", time.Now().Add(time.Hour)), true},
		"one that has ended":       {sign(t, authority, "server", time.Now().Add(-time.Hour)), false},
		"one of another cluster's": {sign(t, other, "server", time.Now().Add(time.Hour)), false},
	} {
		url := "nbds://" + serveAs(t, c.own, nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})) + "/disk?tls-certificates=" + bob
		if out, err := exec.CommandContext(t.Context(), "nbdinfo", "--size", url).CombinedOutput(); (err == nil) != c.good {
			t.Errorf("%s: %v, %s", name, err, out)
		}
	}
}

// optionReply sends an option and returns the type of the reply; 0 if the connection ends.
func optionReply(t testing.TB, c net.Conn, option uint32, data string) uint32 {
	t.Helper()
	b := binary.BigEndian.AppendUint32([]byte("IHAVEOPT"), option)
	b = append(binary.BigEndian.AppendUint32(b, uint32(len(data))), data...)
	if _, err := c.Write(b); err != nil {
		return 0
	}
	var head [20]byte
	if _, err := io.ReadFull(c, head[:]); err != nil {
		return 0
	}
	if _, err := io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(head[16:]))); err != nil {
		t.Fatal(err)
	}
	return binary.BigEndian.Uint32(head[12:])
}

// greet connects and exchanges the greetings.
func greet(t testing.TB, address string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // the server may have closed it
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 18)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte{0, 0, 0, 3}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestTLS_NothingElseWorksBeforeIt(t *testing.T) {
	const (
		exportName, abort, list, startTLS, info, goOn, unknown = 1, 2, 3, 5, 6, 7, 77
		ack, needTLS, invalid                                  = 1, 1<<31 | 5, 1<<31 | 3
	)
	authority := sign(t, nil, "authority", time.Now().Add(time.Hour))
	address := serveTLS(t, authority, nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{}))
	c := greet(t, address)
	for _, option := range []uint32{list, info, goOn, 8, 9, 10, 11, unknown} {
		if got := optionReply(t, c, option, ""); got != needTLS {
			t.Errorf("option %d: reply %#x, want %#x", option, got, uint32(needTLS))
		}
	}
	if got := optionReply(t, c, list, strings.Repeat("x", nbd.MaxOptionBytes+1)); got != needTLS {
		t.Errorf("a long option: reply %#x", got)
	}
	if got := optionReply(t, c, startTLS, "x"); got != invalid {
		t.Errorf("STARTTLS with data: reply %#x", got)
	}
	if got := optionReply(t, c, startTLS, ""); got != ack {
		t.Fatalf("STARTTLS: reply %#x", got)
	}
	bob := sign(t, authority, "bob", time.Now().Add(time.Hour))
	secure := tls.Client(c, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{{Certificate: [][]byte{bob.cert.Raw}, PrivateKey: bob.key}}})
	if got := optionReply(t, secure, startTLS, ""); got != invalid {
		t.Errorf("STARTTLS within TLS: reply %#x", got)
	}
	if got := optionReply(t, secure, abort, ""); got != ack {
		t.Errorf("ABORT: reply %#x", got)
	}
	if _, err := secure.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the end of the connection: %v, want one that TLS announces", err)
	}
	if got := optionReply(t, greet(t, address), abort, ""); got != ack {
		t.Errorf("ABORT without TLS: reply %#x", got)
	}
	if got := optionReply(t, greet(t, address), exportName, "disk"); got != 0 {
		t.Errorf("EXPORT_NAME without TLS: reply %#x, want the end of the connection", got)
	}
}

// Somebody on the way could add options that the server then takes for the client's.
func TestTLS_PlainDataAfterSTARTTLSEndTheConnection(t *testing.T) {
	authority := sign(t, nil, "authority", time.Now().Add(time.Hour))
	c := greet(t, serveTLS(t, authority, nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})))
	if _, err := c.Write([]byte("IHAVEOPT\x00\x00\x00\x05\x00\x00\x00\x00IHAVEOPT\x00\x00\x00\x03\x00\x00\x00\x00")); err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(io.Discard, c); n != 0 {
		t.Errorf("%d bytes of answers, %v", n, err)
	}
}
