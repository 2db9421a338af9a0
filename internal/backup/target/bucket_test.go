package target

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
)

// serving returns a bucket whose server is a function.
func serving(t *testing.T, versions bool, serve http.HandlerFunc) Store {
	t.Helper()
	server := httptest.NewServer(serve)
	t.Cleanup(server.Close)
	return open(t, Config{URL: "s3://bucket", Endpoint: server.URL, Region: "here", AccessKey: "a", SecretKey: "s", Versions: versions})
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

const (
	oneObject  = `<?xml version="1.0" encoding="UTF-8"?><ListBucketResult><Contents><Key>packs/a</Key><Size>1</Size></Contents></ListBucketResult>`
	oneVersion = `<ListVersionsResult><Version><Key>packs/a</Key><VersionId>7</VersionId><IsLatest>true</IsLatest></Version></ListVersionsResult>`
)

func TestBucket_APageOfAGatewayIsNeitherAListingNorAnObject(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"<Error><Code>InternalError</Code></Error>", "<html><body>Please log in</body></html>", "OK"} {
		var requests atomic.Int64
		store := serving(t, false, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Last-Modified", time.Unix(0, 0).UTC().Format(http.TimeFormat))
			switch {
			case requests.Add(1)%2 == 1:
				w.Header().Set("Content-Type", "text/html")
				fmt.Fprint(w, page)
			case r.URL.Query().Has("list-type"):
				fmt.Fprint(w, oneObject)
			default:
				fmt.Fprint(w, "a")
			}
		})
		if list, err := store.List(t.Context(), "packs/"); len(list) != 1 {
			t.Errorf("after %s the listing is %v: %v", page, list, err)
		}
		if content, err := store.Get(t.Context(), Object{Name: "packs/a"}, 0, 100); string(content) != "a" {
			t.Errorf("after %s the object is %q: %v", page, content, err)
		}
	}
}

// Versioning may be switched on after the target was added. Some servers send version ids without keeping versions.
func TestBucket_DeletesVersionsOnceItHasSeenOne(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		refusal, deletes string
		status           int
		err              error
	}{
		{"", "<VersionId>7</VersionId>", 0, nil},
		{"NotImplemented", "<Key>packs/a</Key></Object>", http.StatusNotImplemented, nil},
		{"AccessDenied", "", http.StatusForbidden, scstore.ErrDenied},
	} {
		var deleted []byte
		store := serving(t, false, func(w http.ResponseWriter, r *http.Request) {
			switch query := r.URL.Query(); {
			case r.Method == http.MethodPut:
				w.Header().Set("X-Amz-Version-Id", "7")
			case query.Has("versions") && c.refusal != "":
				refuse(w, c.status, c.refusal)
			case query.Has("versions"):
				fmt.Fprint(w, oneVersion)
			case query.Has("delete"):
				deleted, _ = io.ReadAll(r.Body)
				fmt.Fprint(w, "<DeleteResult/>")
			default:
				fmt.Fprint(w, oneObject)
			}
		})
		check(t, store.Put(t.Context(), "packs/a", nil, time.Time{}))
		list, err := store.List(t.Context(), "packs/")
		check(t, err)
		if _, err := store.Remove(t.Context(), list); !errors.Is(err, c.err) || !strings.Contains(string(deleted), c.deletes) || c.err != nil && deleted != nil {
			t.Errorf("with %q it has deleted %s: %v", c.refusal, deleted, err)
		}
	}
}

func TestBucket_TellsALockFromAMissingRight(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{true, false} {
		store := serving(t, true, func(w http.ResponseWriter, r *http.Request) {
			switch query := r.URL.Query(); {
			case query.Has("delete"):
				fmt.Fprint(w, "<DeleteResult><Error><Key>packs/a</Key><VersionId>7</VersionId><Code>AccessDenied</Code></Error></DeleteResult>")
			case query.Has("retention") && locked:
				fmt.Fprintf(w, "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>%s</RetainUntilDate></Retention>", time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
			default:
				refuse(w, http.StatusNotFound, "NoSuchObjectLockConfiguration")
			}
		})
		refused, err := store.Remove(t.Context(), []Object{{Name: "packs/a", Version: "7"}})
		if locked && (len(refused) != 1 || err != nil) || !locked && !errors.Is(err, errMayNotDeleteVersions) {
			t.Errorf("locked %v: %v, %v", locked, refused, err)
		}
	}
}

func TestBucket_AQuotaIsAFullTarget(t *testing.T) {
	t.Parallel()
	store := serving(t, false, func(w http.ResponseWriter, _ *http.Request) {
		refuse(w, http.StatusBadRequest, "XMinioAdminBucketQuotaExceeded")
	})
	if err := store.Put(t.Context(), "packs/a", nil, time.Time{}); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("got %v", err)
	}
}

// With a region, the client makes no request to find its address.
func TestBucket_ContactsAmazonOnlyAtTheEndpoint(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		endpoint, region string
		fits             bool
	}{
		{"s3.eu-west-1.amazonaws.com", "eu-west-1", true},
		{"s3.dualstack.eu-west-1.amazonaws.com", "eu-west-1", true},
		{"s3.eu-west-1.amazonaws.com", "us-west-2", false},
		{"s3.xx-future-9.amazonaws.com", "xx-future-9", false},
	} {
		b, err := openBucket(Config{URL: "s3://bucket", Endpoint: "https://" + c.endpoint, Region: c.region, AccessKey: "a", SecretKey: "s"}, NewMeter())
		check(t, err)
		if err := b.checkAddress(t.Context()); (err == nil) != c.fits {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
