package api

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"time"
)

// bundled lists the files of a support bundle, with their routes. None of these answers has a secret. A heap
// profile has only sizes and places in the code.
var bundled = []struct{ name, path string }{
	{"status.json", "/v1/status"}, {"cluster.json", "/v1/cluster"}, {"hosts.json", "/v1/hosts"}, {"volumes.json", "/v1/volumes"},
	{"images.json", "/v1/images"}, {"machines.json", "/v1/vms"}, {"networks.json", "/v1/networks"}, {"jobs.json", "/v1/jobs"},
	{"events.txt", "/v1/events?follow=0"}, {"metrics.txt", "/metrics"}, {"log.txt", "/debug/log"},
	{"goroutines.txt", "/debug/pprof/goroutine?debug=1"}, {"heap.pprof", "/debug/pprof/heap"},
}

// WriteBundle writes the support bundle of a host as a ZIP archive. A host that is ill may refuse some parts. missing names
// those, and the others are written.
func WriteBundle(ctx context.Context, c *Client, to io.Writer) (missing []string, err error) {
	archive, missing := zip.NewWriter(to), []string{}
	for _, part := range bundled {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: part.name, Method: zip.Deflate, Modified: time.Now()})
		if err != nil {
			return nil, err
		}
		if refused := c.CopyAnswer(ctx, w, part.path); refused != nil {
			missing = append(missing, fmt.Sprintf("%s is not complete: %v", part.name, refused))
		}
	}
	return missing, archive.Close()
}
