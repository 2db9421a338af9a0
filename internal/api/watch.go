package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
)

// MaxTraffic is how many volumes a host lists in its traffic and its metrics.
const MaxTraffic = 256

// MaxAlerts is how many problems a status lists.
const MaxAlerts = 32

// VolumeTraffic is the use of a volume at one host.
type VolumeTraffic struct {
	Volume       string  `json:"volume"`     // its name, or else its id
	ReadBytes    int64   `json:"read_bytes"` // since the host has started
	WrittenBytes int64   `json:"written_bytes"`
	LagSeconds   float64 `json:"lag_seconds"`        // age of the oldest write that no placed copy has
	Degraded     bool    `json:"degraded,omitempty"` // a site of its sync placement is not in sync
	Stalled      bool    `json:"stalled,omitempty"`  // its lease is over, and requests wait
}

// TrafficList is the use of the volumes at one host.
type TrafficList struct {
	Volumes []VolumeTraffic `json:"volumes"`
}

// CopyAnswer writes the answer to a GET of a path, as it is.
func (c *Client) CopyAnswer(ctx context.Context, to io.Writer, path string) error {
	resp, err := c.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer drainClose(resp.Body)
	if _, err := io.Copy(to, resp.Body); err != nil {
		return fmt.Errorf("copy the answer: %w", err)
	}
	return nil
}
