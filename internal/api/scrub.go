package api

// Scrub is a request to verify and repair what a host stores.
type Scrub struct {
	Volume         string `json:"volume,omitempty" names:"volume"` // empty: all
	BytesPerSecond int64  `json:"bytes_per_second,omitempty"`      // 0: no limit
	Last           bool   `json:"last,omitempty"`                  // only return the report of the last scrub of all
}
