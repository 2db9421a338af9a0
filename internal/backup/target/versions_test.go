package target

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target/targettest"
)

// withVersions returns a bucket with 10 packs that have two versions each, and with 9 folders.
func withVersions(t *testing.T, mock *targettest.Mock) Store {
	t.Helper()
	store := open(t, Config{URL: "s3://bucket/below", Endpoint: mock.Endpoint, AccessKey: "a", SecretKey: "s", Versions: true})
	for i := range 20 {
		check(t, store.Put(t.Context(), fmt.Sprint("packs/", i/2), []byte{byte(i)}, time.Time{}))
		check(t, store.Put(t.Context(), fmt.Sprint("backups/", i%9, "/a"), nil, time.Time{}))
	}
	return store
}

func TestBucket_ListsVersionsInTheFormOfEachProvider(t *testing.T) {
	t.Parallel()
	for _, dialect := range []targettest.Dialect{targettest.Amazon, targettest.Ceph, targettest.Google} {
		store := withVersions(t, targettest.NewMock(t, dialect))
		list, err := store.List(t.Context(), "packs/")
		check(t, errors.Join(err, store.Shortfall()))
		var contents []byte
		for _, o := range list {
			content, err := store.Get(t.Context(), o, 0, 1)
			if check(t, err); o.Replaced != (content[0]%2 == 0) {
				t.Errorf("%v: %+v has the content %v", dialect, o, content)
			}
			contents = append(contents, content...)
		}
		slices.Sort(contents)
		folders, err := store.Folders(t.Context(), "backups/")
		if len(folders) != 9 || len(list) != 20 || len(slices.Compact(contents)) != 20 {
			t.Errorf("%v lists %d versions and the folders %v: %v", dialect, len(list), folders, err)
		}
		_, err = store.Remove(t.Context(), list)
		if left, _ := store.List(t.Context(), "packs/"); err != nil || len(left) > 0 {
			t.Errorf("%v has kept %v: %v", dialect, left, err)
		}
	}
}

func TestBucket_ListsTheCurrentObjectsIfItCannotListVersions(t *testing.T) {
	t.Parallel()
	for _, status := range []int{0, http.StatusForbidden, http.StatusNotImplemented, http.StatusInternalServerError} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			mock := targettest.NewMock(t, targettest.Deaf)
			mock.Refuse(func(r *http.Request) (int, string) {
				if r.URL.Query().Has("versions") {
					return status, "Refused"
				}
				return 0, ""
			})
			store := withVersions(t, mock)
			list, err := store.List(t.Context(), "packs/")
			if len(list) != 10 || err != nil || store.Shortfall() == nil {
				t.Fatalf("it lists %v: %v, and lacks %v", list, err, store.Shortfall())
			} else if _, err := store.Remove(t.Context(), list); err == nil || !strings.Contains(err.Error(), "nothing would be freed") {
				t.Errorf("a deletion that only hides: %v", err)
			}
		})
	}
}

func TestBucket_AnInvisibleCharacterInAKeyIsBadInput(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"a\x01b", "a\r", "a\u200bb"} {
		for _, c := range []Config{{AccessKey: key, SecretKey: "s"}, {AccessKey: "a", SecretKey: key}} {
			c.URL, c.Endpoint = "s3://bucket", "http://127.0.0.1:1"
			if _, err := Open(c, NewMeter()); !errors.Is(err, scstore.ErrInvalid) {
				t.Errorf("%q: %v", key, err)
			}
		}
	}
}

func FuzzVersionPage(f *testing.F) {
	f.Add(oneVersion)
	f.Add("<ListBucketResult><EncodingType>url</EncodingType>" +
		"<Version><Key>a%2Fb</Key><Generation>1</Generation></Version></ListBucketResult>")
	f.Fuzz(func(t *testing.T, text string) {
		page, err := parseVersionPage(strings.NewReader(text))
		if err == nil && (!strings.Contains(text, "List") || len(page.objects()) > strings.Count(text, "<")) {
			t.Errorf("%q is taken for a listing of %v", text, page.objects())
		}
	})
}
