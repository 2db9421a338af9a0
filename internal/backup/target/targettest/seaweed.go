// Package targettest runs a real S3 server for tests: SeaweedFS, which scripts/install-tools installs.
package targettest

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"scstore/internal/testkit"
)

// The credentials of every Server.
const (
	AccessKey = "tester"
	SecretKey = "secret-of-the-tester"
)

// Server is an S3 server on loopback, which ends with its test.
type Server struct {
	Address string
	Client  *minio.Client // for what a test does behind the back of scstore
	buckets atomic.Int64
}

// Start starts a server, and returns when it stores objects.
func Start(t testing.TB) *Server {
	t.Helper()
	dir, ports := t.TempDir(), freePorts(t, 8)
	identities := fmt.Sprintf(`{"identities": [{"name": "tester", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin", "Read", "List", "Write"]}]}`, AccessKey, SecretKey)
	check(t, os.WriteFile(filepath.Join(dir, "s3.json"), []byte(identities), 0o600))
	args := []string{
		"-logdir=.", "server", "-dir=.", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false", "-volume.max=1000", "-volume.minFreeSpace=0",
		"-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock",
	}
	for i, part := range []string{"s3", "master", "volume", "filer"} {
		args = append(args, fmt.Sprintf("-%s.port=%d", part, ports[2*i]), fmt.Sprintf("-%s.port.grpc=%d", part, ports[2*i+1]))
		t.Cleanup(func() { _ = os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", part, ports[2*i+1])) }) // no flag moves these
	}
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "weed", args...)
	cmd.Dir = dir
	check(t, cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) // it ends by the signal

	s := &Server{Address: fmt.Sprint("127.0.0.1:", ports[0])}
	var err error
	s.Client, err = minio.New(s.Address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Transport: &http.Transport{DisableKeepAlives: true}, MaxRetries: 1})
	check(t, err)
	testkit.Eventually(t, "SeaweedFS stores an object", func() bool {
		_ = s.Client.MakeBucket(t.Context(), "ready", minio.MakeBucketOptions{}) // an earlier attempt may have made it
		_, err := s.Client.PutObject(t.Context(), "ready", "object", strings.NewReader("x"), 1, minio.PutObjectOptions{})
		return err == nil
	})
	return s
}

// Bucket creates an empty bucket, with or without Object Lock, and returns its name.
func (s *Server) Bucket(t testing.TB, locking bool) string {
	t.Helper()
	name := fmt.Sprint("bucket-", s.buckets.Add(1))
	check(t, s.Client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{ObjectLocking: locking}))
	// SeaweedFS allocates a bucket's volumes at the first write. On a server that has just started, that can take 15 s
	// or fail, which a test would take for a fault of the target.
	var first minio.UploadInfo
	testkit.Eventually(t, "the new bucket stores an object", func() bool {
		var err error
		first, err = s.Client.PutObject(t.Context(), name, "first", strings.NewReader("x"), 1, minio.PutObjectOptions{})
		return err == nil
	})
	check(t, s.Client.RemoveObject(t.Context(), name, first.Key, minio.RemoveObjectOptions{VersionID: first.VersionID}))
	return name
}

// Attack does all that the credentials allow to destroy a bucket: it overwrites each object, hides every other one behind
// a delete marker, and deletes each earlier version that is not locked. It returns how many versions it has deleted.
func (s *Server) Attack(t testing.TB, bucket string) (deleted int) {
	t.Helper()
	ctx := t.Context()
	for i, o := range slices.Collect(s.Client.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true})) {
		check(t, o.Err)
		_, err := s.Client.PutObject(ctx, bucket, o.Key, bytes.NewReader(make([]byte, o.Size)), o.Size, minio.PutObjectOptions{DisableContentSha256: true})
		if check(t, err); i%2 == 0 {
			check(t, s.Client.RemoveObject(ctx, bucket, o.Key, minio.RemoveObjectOptions{}))
		}
		if s.Client.RemoveObject(ctx, bucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID, GovernanceBypass: true}) == nil {
			deleted++
		}
	}
	return deleted
}

func freePorts(t testing.TB, n int) (ports []int) {
	t.Helper()
	for range n {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		check(t, err)
		defer l.Close()
		ports = append(ports, int(netip.MustParseAddrPort(l.Addr().String()).Port()))
	}
	return ports
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
