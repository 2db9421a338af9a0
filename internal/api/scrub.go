package api

import (
	"context"
	"io"
	"net/http"
)

// Scrub is a request to verify and repair what a host stores.
type Scrub struct {
	Volume         string `json:"volume,omitempty" names:"volume"` // empty: all
	BytesPerSecond int64  `json:"bytes_per_second,omitempty"`      // 0: no limit
	Last           bool   `json:"last,omitempty"`                  // only return the report of the last scrub of all
}

// scrub is POST /v1/scrub.
func (s *Server) scrub(w http.ResponseWriter, r *http.Request) {
	var req Scrub
	if err := decodeBody(w, r, &req); err != nil {
		s.fail(w, r, err)
		return
	}
	s.lines(w, r, "scrub", func(ctx context.Context, l *Line, progress func(done, total int64)) error {
		report, err := s.service.Scrub(ctx, req, progress)
		l.Report = &report
		return err
	})
}

// Scrub makes the host verify and repair what it stores. progress, in bytes, may be nil.
func (c *Client) Scrub(ctx context.Context, req Scrub, progress func(done, total int64)) (Report, error) {
	l, err := c.follow(ctx, http.MethodPost, "/v1/scrub", req, progress)
	if err != nil {
		return Report{}, err
	}
	if l.Report == nil || l.Report.EndedAt == nil {
		return Report{}, c.broken(ctx, io.ErrUnexpectedEOF)
	}
	return *l.Report, nil
}
