package targettest

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Mock is a provider that no test can run. Its buckets are in memory, keep versions, and have Object Lock. It checks no signature.
type Mock struct {
	Endpoint string

	mu      sync.Mutex
	dialect Dialect
	refuse  func(*http.Request) (status int, code string)
	objects map[string][]*mockVersion // by bucket and key, the newest first
	puts    int
}

type mockVersion struct {
	id               string
	content          []byte
	modified, locked time.Time
}

// NewMock starts a server on the loopback interface, which ends with the test.
func NewMock(t testing.TB, d Dialect) *Mock {
	m := &Mock{dialect: d, objects: map[string][]*mockVersion{}}
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	m.Endpoint = server.URL
	return m
}

// Refuse makes it answer with an error where a function returns a status. nil ends that.
func (m *Mock) Refuse(f func(*http.Request) (status int, code string)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refuse = f
}

// Copy stores the current objects of one bucket in another that lacks them, without their locks.
func (m *Mock) Copy(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range m.names(from + "/") {
		if copied := to + strings.TrimPrefix(name, from); len(m.objects[copied]) == 0 {
			m.put(copied, m.objects[name][0].content, time.Time{})
		}
	}
}

// Locks returns the end of the lock of each current object whose bucket and key have a prefix.
func (m *Mock) Locks(prefix string) map[string]time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	locks := map[string]time.Time{}
	for _, name := range m.names(prefix) {
		locks[name] = m.objects[name][0].locked
	}
	return locks
}

func (m *Mock) names(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.objects)), func(name string) bool {
		return !strings.HasPrefix(name, prefix) || len(m.objects[name]) == 0
	})
}

func (m *Mock) put(name string, content []byte, locked time.Time) (id string) {
	m.puts++
	id = strconv.Itoa(m.puts)
	m.objects[name] = slices.Insert(m.objects[name], 0, &mockVersion{id, content, time.Now(), locked})
	return id
}

// find returns a version, or the current one for the empty id; nil if there is none.
func (m *Mock) find(name, id string) *mockVersion {
	if i := slices.IndexFunc(m.objects[name], func(v *mockVersion) bool { return id == "" || v.id == id }); i >= 0 {
		return m.objects[name][i]
	}
	return nil
}

func writeError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

func (m *Mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	answer := httptest.NewRecorder() // so that a slow client holds up no other
	m.answer(answer, r, body)
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = answer.Body.WriteTo(w) // the client may have gone
}

func (m *Mock) answer(w http.ResponseWriter, r *http.Request, body []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refuse != nil {
		if status, code := m.refuse(r); status != 0 {
			writeError(w, status, code)
			return
		}
	}
	bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
	switch query := r.URL.Query(); {
	case key != "":
		m.answerForObject(w, r, body)
	case query.Has("location"):
		fmt.Fprint(w, "<LocationConstraint>here</LocationConstraint>")
	case query.Has("versioning"):
		fmt.Fprint(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case query.Has("object-lock"):
		fmt.Fprint(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
	case query.Has("delete"):
		m.remove(w, bucket, body)
	default:
		var all []Version
		for _, name := range m.names(bucket + "/" + query.Get("prefix")) {
			for i, v := range m.objects[name] {
				all = append(all, Version{name[len(bucket)+1:], v.id, int64(len(v.content)), v.modified, i > 0})
			}
		}
		m.dialect.WriteListing(w, query, all)
	}
}

func (m *Mock) answerForObject(w http.ResponseWriter, r *http.Request, body []byte) {
	name, query := r.URL.Path[1:], r.URL.Query()
	var retention struct{ RetainUntilDate time.Time }
	switch v := m.find(name, query.Get("versionId")); {
	case r.Method == http.MethodPut && !query.Has("retention"):
		locked, _ := time.Parse(time.RFC3339, r.Header.Get("X-Amz-Object-Lock-Retain-Until-Date")) // or it has no lock
		w.Header().Set("X-Amz-Version-Id", m.put(name, body, locked))
	case v == nil:
		writeError(w, http.StatusNotFound, "NoSuchKey")
	case !query.Has("retention"):
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeContent(w, r, "", v.modified, bytes.NewReader(v.content))
	case r.Method == http.MethodGet:
		fmt.Fprintf(w, "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>%s</RetainUntilDate></Retention>", v.locked.Format(time.RFC3339))
	case xml.Unmarshal(body, &retention) != nil || retention.RetainUntilDate.Before(v.locked):
		writeError(w, http.StatusForbidden, "AccessDenied")
	default:
		v.locked = retention.RetainUntilDate
	}
}

// remove deletes versions. It makes no delete markers, since a client that wants the space must not ask for them.
func (m *Mock) remove(w http.ResponseWriter, bucket string, body []byte) {
	var request struct {
		Objects []struct {
			Key string
			ID  string `xml:"VersionId"`
		} `xml:"Object"`
	}
	_ = xml.Unmarshal(body, &request) // then nothing is deleted
	fmt.Fprint(w, "<DeleteResult>")
	for _, o := range request.Objects {
		name := bucket + "/" + o.Key
		if v := m.find(name, o.ID); v != nil && (o.ID == "" || v.locked.After(time.Now())) {
			fmt.Fprintf(w, "<Error><Key>%s</Key><VersionId>%s</VersionId><Code>AccessDenied</Code></Error>", o.Key, o.ID)
		} else {
			m.objects[name] = slices.DeleteFunc(m.objects[name], func(each *mockVersion) bool { return each == v })
		}
	}
	fmt.Fprint(w, "</DeleteResult>")
}

// BeFull makes it refuse all uploads as a bucket does that is far beyond its quota, or ends that.
func (m *Mock) BeFull(full bool) {
	m.Refuse(func(r *http.Request) (int, string) {
		if full && r.Method == http.MethodPut {
			return http.StatusForbidden, "QuotaExceeded"
		}
		return 0, ""
	})
}
