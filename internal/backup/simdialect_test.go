package backup

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"

	"scstore/internal/backup/target"
	"scstore/internal/backup/target/targettest"
)

// speaker passes what a hostile target lists through the real client for buckets, in the dialect of a provider.
type speaker struct {
	dialect targettest.Dialect
	listed  []targettest.Version
	fail    func(format string, args ...any)
}

// RoundTrip is that of http.RoundTripper.
func (s speaker) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodGet {
		s.fail("objects that were listed without their versions are deleted, which would only hide them")
	}
	answer := httptest.NewRecorder()
	s.dialect.WriteListing(answer, req.URL.Query(), s.listed)
	return answer.Result(), nil
}

// bucketWith returns a bucket that has some objects.
func (c *client) bucketWith(list []target.Object) target.Store {
	c.mu.Lock()
	s := speaker{dialect: c.dialect, fail: c.fail}
	if c.faults.versionsUnlisted {
		s.dialect = targettest.Deaf
	}
	c.mu.Unlock()
	for _, o := range slices.Backward(list) {
		s.listed = append(s.listed, targettest.Version{
			Key: o.Name, ID: o.Version, Bytes: o.Bytes, Modified: o.Modified, Replaced: o.Replaced,
		})
	}
	slices.SortStableFunc(s.listed, func(a, b targettest.Version) int { return strings.Compare(a.Key, b.Key) })
	config := target.Config{
		URL: "s3://bucket", Endpoint: "http://provider", Region: "here", AccessKey: "a", SecretKey: "s", Versions: true, Network: s,
	}
	bucket, err := target.Open(config, target.NewMeter())
	if err != nil {
		panic(err)
	}
	return bucket
}

func (c *client) listInDialect(ctx context.Context, prefix string, list []target.Object) ([]target.Object, error) {
	bucket := c.bucketWith(list)
	list, err := bucket.List(ctx, prefix)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shortfall = bucket.Shortfall()
	return list, err
}

func (c *client) Shortfall() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.shortfall
}
