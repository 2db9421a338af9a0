//go:build soak

package archive

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
	"scstore/internal/backup/target/targettest"
	"scstore/internal/testkit"
)

// inBucket returns targets that differ in their prefixes.
func inBucket(c target.Config, bucket string, meter *target.Meter) newStore {
	var prefixes atomic.Int64
	return func(t *testing.T) target.Store {
		t.Helper()
		c := c
		c.URL, c.AccessKey, c.SecretKey = fmt.Sprintf("s3://%s/some prefix/%d", bucket, prefixes.Add(1)), targettest.AccessKey, targettest.SecretKey
		store := sure(target.Open(c, meter))(t)
		t.Cleanup(store.Close)
		return store
	}
}

func TestS3_TheSuite(t *testing.T) {
	s := targettest.Start(t)
	for name, locking := range map[string]bool{"plain": false, "by version": true} {
		t.Run(name, func(t *testing.T) {
			open := inBucket(target.Config{Endpoint: "http://" + s.Address, Versions: locking}, s.Bucket(t, locking), target.NewMeter())
			if sure(open(t).Inspect(t.Context()))(t).CanLock != locking {
				t.Error("Object Lock is not recognized")
			}
			runSuite(t, open)
		})
	}
}

// unreliable passes requests on, but throttles some, lets some hang before or after they take effect, and cuts some answers.
func unreliable(t *testing.T, address string) http.Handler {
	t.Helper()
	proxy := &httputil.ReverseProxy{Transport: &http.Transport{DisableKeepAlives: true}, Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", address }}
	proxy.ErrorLog = log.New(t.Output(), "", 0)
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(testkit.Seed(t), 2))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		fate := random.IntN(600)
		mu.Unlock()
		switch answer := httptest.NewRecorder(); {
		case fate == 0:
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		case fate == 1:
			proxy.ServeHTTP(answer, r)
			<-r.Context().Done()
		case fate < 10:
			proxy.ServeHTTP(answer, r)
			maps.Copy(w.Header(), answer.Header())
			w.WriteHeader(answer.Code)
			_, _ = w.Write(answer.Body.Bytes()[:answer.Body.Len()/2])
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		case fate < 40:
			http.Error(w, "<Error><Code>SlowDown</Code></Error>", []int{http.StatusServiceUnavailable, http.StatusTooManyRequests}[fate%2])
		default:
			proxy.ServeHTTP(w, r)
		}
	})
}

func TestS3_WithThrottlingAndTimeouts(t *testing.T) {
	s, meter := targettest.Start(t), target.NewMeter()
	front := httptest.NewTLSServer(unreliable(t, s.Address))
	t.Cleanup(front.Close)
	c, bucket := target.Config{Endpoint: front.URL, Stall: 2 * time.Second}, s.Bucket(t, false)
	if _, err := inBucket(c, bucket, meter)(t).List(t.Context(), ""); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("a certificate of an unknown authority: %v", err)
	}
	c.Authority = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}))
	open := inBucket(c, bucket, meter)
	t.Cleanup(func() {
		if t.Logf("%d requests have failed", meter.Failures.Load()); meter.Failures.Load() < 100 {
			t.Error("that is too few to prove anything")
		}
	})
	for _, name := range []string{"many objects", "a long life", "a large and scattered disk", "damage to every object"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			suite[name](t, open)
		})
	}
}

func TestS3_ObjectLockOutlastsTheCredentials(t *testing.T) {
	ctx, s := t.Context(), targettest.Start(t)
	bucket := s.Bucket(t, true)
	w := newWorld(t, inBucket(target.Config{Endpoint: "http://" + s.Address, Versions: true}, bucket, target.NewMeter())(t))
	check(t, w.open().ProbeLock(ctx, time.Now()))
	image := make(content, 600).scribbled(w.random, 30, 50)
	o, disk := w.owner("v", image), image.scribbled(w.random, 9, 50)
	check(t, o.backUp(disk)) // it stands for one whose lock is over

	until := LockedUntil(time.Now(), time.Hour)
	o.options.LockedUntil = func() time.Time { return until }
	check(t, o.archive.Lock(ctx, o.options.Parent, until))
	check(t, w.open().Lock(ctx, o.options.Parent, until.Add(-time.Minute)))
	check(t, o.backUp(append(disk, 7)))
	if result := sure(o.prune(everything))(t); len(result.Locked) != 2 {
		t.Errorf("the pruner: %+v", result)
	}
	check(t, w.owner("unlocked").backUp(image))
	if s.Attack(t, bucket) == 0 {
		t.Error("the attack has not even deleted what has no lock")
	}
	shelves := sure(w.open().Shelves(ctx, "v"))(t)
	if len(shelves) != 1 || len(shelves[0].Backups) != 2 {
		t.Fatalf("after the attack: %+v", shelves)
	}
	check(t, errors.Join(w.restore(shelves[0].Backups[0]), w.restore(shelves[0].Backups[1])))
}
