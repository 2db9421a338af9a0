//go:build soak

package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/backup/target/targettest"
	"scstore/internal/testkit"
)

// bucketTarget returns the command that adds a bucket as the target s3. Its files are in dir.
func bucketTarget(t *testing.T, dir, address, bucket string, flags ...string) []string {
	t.Helper()
	check(t, os.WriteFile(dir+"/credentials", []byte("[default]\naws_access_key_id = "+targettest.AccessKey+"\naws_secret_access_key = "+targettest.SecretKey), 0o600))
	return append([]string{"backup", "target", "add", "s3", "s3://" + bucket + "/prod", "--endpoint", "http://" + address, "--credentials-file", dir + "/credentials", "--key-file", dir + "/key"}, flags...)
}

// The first backup has no lock when it is made, so only a renewal protects the packs that the second one inherits.
func TestS3_ANewHostRestoresAfterAnAttackWithTheCredentials(t *testing.T) {
	server, outside, data := targettest.Start(t), t.TempDir(), random(16*mib, 1)
	host, bucket := serve(t, filepath.Join(t.TempDir(), "store")), server.Bucket(t, true)
	fails(t, host, 5, []string{"no Object Lock"}, bucketTarget(t, outside, server.Address, server.Bucket(t, false), "--lock", "1h")...)
	run(t, host, bucketTarget(t, outside, server.Address, bucket)...)
	run(t, host, "volume", "create", "v", "--size", "16M")
	writeAt(t, host, "v", data, 0)
	run(t, host, "backup", "set", "v", "--to", "s3", "--keep", "1d")
	run(t, host, "backup", "now")
	run(t, host, "backup", "target", "set", "s3", "--lock", "1h")
	writeAt(t, host, "v", data[:copy(data, "changed")], 0)
	run(t, host, "backup", "now")

	run(t, host, "backup", "unset", "v")
	fails(t, host, 19, []string{"Object Lock still protects 2 backups"}, "backup", "rm", "v", "--from", "s3", "--all")
	check(t, host.Kill())
	server.Attack(t, bucket)

	host = serve(t, filepath.Join(t.TempDir(), "store"))
	run(t, host, bucketTarget(t, outside, server.Address, bucket)...)
	run(t, host, "backup", "verify")
	if run(t, host, "backup", "restore", "v", "--from", "s3", "--wait"); !bytes.Equal(contentOf(t, host, "v"), data) {
		t.Error("it has other bytes")
	}
}

// strictFront passes requests on to a server. Like MinIO and Ceph, it lets only a request that bypasses governance change
// the mode of a retention, and these credentials may not. While noVersionDeletes is set, they may not delete versions either.
func strictFront(t *testing.T, server *targettest.Server, noVersionDeletes *atomic.Bool) (address string) {
	t.Helper()
	proxy := &httputil.ReverseProxy{Transport: &http.Transport{DisableKeepAlives: true}, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", server.Address
	}}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
		query := r.URL.Query()
		if r.Method == http.MethodPut && query.Has("retention") {
			if mode, _, err := server.Client.GetObjectRetention(r.Context(), bucket, key, query.Get("versionId")); err == nil && *mode == minio.Governance {
				http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
				return
			}
		} else if query.Has("delete") && noVersionDeletes.Load() {
			asked, _ := io.ReadAll(r.Body)
			refusals := strings.NewReplacer("<Delete>", "<DeleteResult>", "</Delete>", "</DeleteResult>", "<Object>", "<Error><Code>AccessDenied</Code>", "</Object>", "</Error>")
			fmt.Fprint(w, refusals.Replace(string(asked)))
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return front.Listener.Addr().String()
}

// storedMiB returns the size of all versions in a bucket.
func storedMiB(t *testing.T, server *targettest.Server, bucket string) (sum float64) {
	t.Helper()
	for o := range server.Client.ListObjectsIter(t.Context(), bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		check(t, o.Err)
		sum += float64(o.Size) / mib
	}
	return sum
}

func TestS3_ALockWorksBesideADefaultRetentionInGovernanceMode(t *testing.T) {
	server, outside, data := targettest.Start(t), t.TempDir(), random(8*mib, 1)
	bucket, address := server.Bucket(t, true), strictFront(t, server, new(atomic.Bool))
	check(t, server.Client.SetObjectLockConfig(t.Context(), bucket, new(minio.Governance), new(uint(1)), new(minio.Days)))
	host := serve(t, filepath.Join(t.TempDir(), "store"))
	if added := answerOf[api.BackupTarget](t, host, bucketTarget(t, outside, address, bucket, "--lock", "14d")...); !strings.Contains(fmt.Sprint(added.Warnings), "default retention of 1d") {
		t.Errorf("it does not tell of the default: %v", added.Warnings)
	}
	run(t, host, "volume", "create", "v", "--size", "8M")
	writeAt(t, host, "v", data, 0)
	run(t, host, "backup", "now", "v", "--to", "s3")
	if stored := storedMiB(t, server, bucket); stored > 9 {
		t.Errorf("the bucket has %.1f MiB", stored)
	}
	check(t, host.Kill())
	server.Attack(t, bucket) // it bypasses governance

	host = serve(t, filepath.Join(t.TempDir(), "store"))
	run(t, host, bucketTarget(t, outside, address, bucket)...)
	if run(t, host, "backup", "restore", "v", "--from", "s3", "--wait"); !bytes.Equal(contentOf(t, host, "v"), data) {
		t.Error("it has other bytes")
	}
}

func TestS3_AVersionedBucketIsFreedOrSaysWhyNot(t *testing.T) {
	server, outside, noVersionDeletes := targettest.Start(t), t.TempDir(), new(atomic.Bool)
	bucket, address := server.Bucket(t, false), strictFront(t, server, noVersionDeletes)
	check(t, server.Client.EnableVersioning(t.Context(), bucket))
	host := serve(t, filepath.Join(t.TempDir(), "store"))
	noVersionDeletes.Store(true)
	check(t, os.WriteFile(outside+"/key", []byte(strings.Repeat("5c", 32)), 0o600))
	fails(t, host, 19, []string{"s3:DeleteObjectVersion"}, bucketTarget(t, outside, address, bucket)...)
	noVersionDeletes.Store(false)
	run(t, host, bucketTarget(t, outside, address, bucket)...)
	run(t, host, "volume", "create", "v", "--size", "8M")
	run(t, host, "backup", "set", "v", "--to", "s3", "--keep", "1s", "--every", "1d")

	noVersionDeletes.Store(true)
	seed := uint64(0)
	testkit.Eventually(t, "the missing right is a problem", func() bool {
		seed++
		writeAt(t, host, "v", random(8*mib, seed), 0)
		run(t, host, "backup", "now")
		return strings.Contains(run(t, host, "backup", "ls"), "s3:DeleteObjectVersion")
	})
	noVersionDeletes.Store(false)
	run(t, host, "backup", "unset", "v")
	before := storedMiB(t, server, bucket)
	freed := float64(answerOf[api.BackupRemoval](t, host, "backup", "rm", "v", "--from", "s3", "--all").FreedBytes) / mib
	if after := storedMiB(t, server, bucket); after > 0.01 || freed < before-0.1 {
		t.Errorf("%.2f of %.2f MiB are said to be freed, and %.2f are left", freed, before, after)
	}
}

func TestS3_TheEndpointChangesDuringARestore(t *testing.T) {
	server, data := targettest.Start(t), random(30*mib, 1)
	old := httptest.NewServer(&httputil.ReverseProxy{Transport: &http.Transport{DisableKeepAlives: true}, ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", server.Address
	}})
	defer old.Close()
	host := serve(t, filepath.Join(t.TempDir(), "store"))
	run(t, host, bucketTarget(t, t.TempDir(), old.Listener.Addr().String(), server.Bucket(t, false))...)
	run(t, host, "volume", "create", "v", "--size", "30M")
	writeAt(t, host, "v", data, 0)
	run(t, host, "backup", "now", "v", "--to", "s3")
	run(t, host, "backup", "target", "set", "s3", "--bandwidth", "100K")
	run(t, host, "backup", "restore", "v", "--from", "s3", "--as", "w")
	check(t, old.Listener.Close())
	old.CloseClientConnections()

	run(t, host, "backup", "target", "set", "s3", "--endpoint", "http://"+server.Address, "--bandwidth", "0")
	testkit.Eventually(t, "the restore is complete", func() bool { return !restoring(t, host) })
	if !bytes.Equal(contentOf(t, host, "w"), data) {
		t.Error("it has other bytes")
	}
}

// farBucket is an S3 server that site a reaches at site b, 50 ms away at 200 Mbit/s.
type farBucket struct {
	*targettest.Server
	t            *testing.T
	sites        *e2e.Sites
	dir, address string
}

func newFarBucket(t *testing.T) *farBucket {
	t.Helper()
	f := &farBucket{Server: targettest.Start(t), t: t, dir: t.TempDir()}
	f.sites = openSites(t, e2e.SitesOptions{Binary: program, Names: []string{"a", "b"}, RTT: 50 * time.Millisecond, BitsPerSecond: 200e6})
	check(t, errors.Join(f.sites.Stop("b"), f.sites.Stop("a")))
	f.address = f.sites.Addr("b", 9000)
	l, err := f.sites.Listen(t.Context(), "b", f.address)
	check(t, err)
	relay := &http.Server{Handler: &httputil.ReverseProxy{
		Transport: &http.Transport{DisableKeepAlives: true}, ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", f.Address },
	}}
	go func() { _ = relay.Serve(l) }()
	t.Cleanup(func() { check(t, relay.Close()) })
	return f
}

// host starts an empty host at site a, with a bucket as its target.
func (f *farBucket) host(bucket string) (s *e2e.Server, remove func()) {
	dir := filepath.Join(f.t.TempDir(), "store")
	s, err := f.sites.Serve(f.t.Context(), "a", dir)
	check(f.t, err)
	remove = func() { check(f.t, errors.Join(s.Kill(), os.RemoveAll(dir))) }
	f.t.Cleanup(remove)
	run(f.t, s, bucketTarget(f.t, f.dir, f.address, bucket)...)
	return s, remove
}

func (f *farBucket) restic(bucket string, args ...string) {
	cmd := f.sites.Command(f.t.Context(), "a", "restic", append(args, "--quiet", "--cache-dir", f.dir+"/cache", "--repo", "s3:http://"+f.address+"/"+bucket)...)
	cmd.Env = []string{"RESTIC_PASSWORD=x", "AWS_ACCESS_KEY_ID=" + targettest.AccessKey, "AWS_SECRET_ACCESS_KEY=" + targettest.SecretKey}
	cmd.Stderr = f.t.Output()
	check(f.t, cmd.Run())
}

// cost returns the seconds that some work takes, and the MiB that it adds to a bucket.
func (f *farBucket) cost(bucket string, work func()) (seconds, added float64) {
	stored := func() (sum float64) {
		for o := range f.Client.ListObjectsIter(f.t.Context(), bucket, minio.ListObjectsOptions{Recursive: true}) {
			sum += float64(o.Size) / mib
		}
		return sum
	}
	syscall.Sync()
	before, begun := stored(), time.Now()
	work()
	return time.Since(begun).Seconds(), stored() - before
}

// firstRead restores the volume v, and reports when a read of it is answered.
func (f *farBucket) firstRead(s *e2e.Server, what string, offset int64) {
	begun, p := time.Now(), make([]byte, 4096)
	run(f.t, s, "backup", "restore", "v", "--from", "s3")
	c := dial(f.t, s.URL("v"))
	if check(f.t, errors.Join(c.ReadAt(f.t.Context(), p, offset), c.Close())); isZero(p) {
		f.t.Error("the read has found no data")
	}
	f.t.Logf("%s: the first read is answered %.2f s after the restore command", what, time.Since(begun).Seconds())
}

// rewriteOnePercent replaces runs of a disk's data by other data of it, in its file and in the volume v.
func rewriteOnePercent(t *testing.T, d wanDisk, s *e2e.Server, rng *rand.Rand, runBlocks uint64) {
	t.Helper()
	file, err := os.OpenFile(d.v1, os.O_RDWR, 0)
	check(t, err)
	c := dial(t, s.URL("v"))
	for range blockCount(d.data) / 100 / runBlocks {
		p, to := make([]byte, runBlocks*4096), someOf(rng, d.data).First.Offset()
		_, read := file.ReadAt(p, someOf(rng, d.data).First.Offset())
		_, written := file.WriteAt(p, to)
		check(t, errors.Join(read, written, c.WriteAt(t.Context(), p, to, 0)))
	}
	check(t, errors.Join(c.Flush(t.Context()), c.Close(), file.Close()))
}

// logScheduledVerification reports what one scheduled verification costs. The target was added more than a minute ago.
func logScheduledVerification(t *testing.T, s *e2e.Server) {
	t.Helper()
	target := func() api.BackupTarget { return answerOf[api.BackupStatus](t, s, "backup", "ls").Targets[0] }
	before := target().Traffic
	run(t, s, "backup", "target", "set", "s3", "--verify-every", "1m")
	testkit.Eventually(t, "the target is verified", func() bool { time.Sleep(time.Second); return target().VerifiedAt != nil })
	after := target().Traffic
	t.Logf("a scheduled verification and a test of the target: %d requests and %d MiB", after.Requests()-before.Requests(), (after.ReceivedBytes-before.ReceivedBytes)/mib)
	run(t, s, "backup", "target", "set", "s3", "--verify-every", "0")
}

// A measurement for docs/benchmarks.md.
func TestBackups_BesideRestic(t *testing.T) {
	f, rng := newFarBucket(t), rand.New(rand.NewPCG(1, 1))
	d, ours, theirs := newWANDisk(t, f.dir), f.Bucket(t, false), f.Bucket(t, false)
	s, remove := f.host(ours)
	run(t, s, "volume", "create", "v", "--size", "4G")
	tool(t, "nbdcopy", "--flush", d.v1, s.URL("v"))
	f.restic(theirs, "init")
	backUp := func() { run(t, s, "backup", "now", "v", "--to", "s3") }
	compare := func(what string, own func(), restic ...string) {
		seconds, added := f.cost(ours, own)
		peerSeconds, peerAdded := f.cost(theirs, func() { f.restic(theirs, restic...) })
		t.Logf("%s: %.2f s and %.1f MiB; restic %.2f s and %.1f MiB; ratios %.3f and %.3f", what, seconds, added, peerSeconds, peerAdded, seconds/peerSeconds, added/peerAdded)
	}
	restore := func(what string) {
		empty, remove := f.host(ours)
		defer remove()
		compare(what, func() {
			f.firstRead(empty, "4 GiB", 0)
			testkit.Eventually(t, "the restore is complete", func() bool { time.Sleep(200 * time.Millisecond); return !restoring(t, empty) })
		}, "restore", "latest", "--sparse", "--target", f.dir+"/restored")
		traffic := answerOf[api.BackupStatus](t, empty, "backup", "ls").Targets[0].Traffic
		t.Logf("the restore has received %d MiB in %d requests", traffic.ReceivedBytes/mib, traffic.Requests())
		tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", d.v1, empty.URL("v"))
		check(t, os.RemoveAll(f.dir+"/restored"))
	}
	compare(fmt.Sprintf("the first backup of %d MiB", blockCount(d.data)/256), backUp, "backup", d.v1)
	for _, blocks := range []uint64{wanFileBlocks, wanFileBlocks, wanFileBlocks, 1} {
		rewriteOnePercent(t, d, s, rng, blocks)
		compare(fmt.Sprintf("1 %% in runs of %d blocks", blocks), backUp, "backup", d.v1)
	}
	restore("the whole restore after 4 such backups")
	for range 40 {
		rewriteOnePercent(t, d, s, rng, 1)
		backUp()
	}
	logScheduledVerification(t, s)
	_, added := f.cost(theirs, func() { f.restic(theirs, "backup", d.v1) })
	t.Logf("restic stores the aged disk in %.0f further MiB", added)
	remove()
	restore("the whole restore after 44 such backups")
}

// A measurement for docs/benchmarks.md: ten copies of the disk, spread over a volume of 64 TiB.
func TestBackups_AtTenTimesTheData(t *testing.T) {
	const apart = 6 << 40
	f := newFarBucket(t)
	d, bucket, dir := newWANDisk(t, f.dir), f.Bucket(t, false), filepath.Join(t.TempDir(), "store")
	s := serve(t, dir)
	run(t, s, "volume", "create", "v", "--size", "64T")
	for i := range int64(10) {
		options := fmt.Sprintf("driver=raw,offset=%d,size=4G,file.driver=nbd,file.path=%s/nbd.sock,file.export=v", i*apart, dir)
		tool(t, "qemu-img", "convert", "-n", "--target-is-zero", "-f", "raw", "--target-image-opts", d.v1, options)
	}
	check(t, s.Stop())
	for _, command := range [][]string{{"backup", "now", "v", "--to", "s3"}, {"backup", "verify"}, {"backup", "restore", "v", "--from", "s3", "--wait"}} {
		s = serve(t, dir)
		run(t, s, bucketTarget(t, f.dir, f.Address, bucket)...)
		idle := peakMiB(t, s)
		seconds, _ := f.cost(bucket, func() { run(t, s, command...) })
		t.Logf("%s of %d MiB on loopback: %.0f s; the host's memory has peaked at %d MiB, and at %d MiB before", command[1], blockCount(d.data)*10/256, seconds, peakMiB(t, s), idle)
		check(t, errors.Join(s.Kill(), os.RemoveAll(dir)))
	}
	s, _ = f.host(bucket)
	f.firstRead(s, "64 TiB", 9*apart)
}

// peakMiB returns the most resident memory that a host has had, with the pages of its program.
func peakMiB(t *testing.T, s *e2e.Server) (n int) {
	t.Helper()
	_, err := fmt.Sscanf(tool(t, "grep", "VmHWM", fmt.Sprintf("/proc/%d/status", s.PID())), "VmHWM: %d", &n)
	check(t, err)
	return n >> 10
}
