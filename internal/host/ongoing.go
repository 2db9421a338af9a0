package host

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"scstore/fs/block/disk"
	"scstore/internal/control/problem"
	"scstore/internal/storage/replica"
)

const (
	// ongoingName is the file with an ongoing.
	ongoingName = "ongoing"
	// ongoingInterval is the most of its changes that a crash loses.
	ongoingInterval = 2 * time.Second
)

// ongoing is what has begun before a restart, and must not seem to begin again. Nothing depends on it but events and
// figures. It is stored as JSON, so the names of its fields there must not change.
type ongoing struct {
	Problems []problem.Announced `json:"problems,omitempty"`
	Lags     []replica.Lagging   `json:"lags,omitempty"`
}

// readOngoing returns the zero value if the file is missing or damaged.
func (h *Host) readOngoing() (o ongoing) {
	text, err := os.ReadFile(filepath.Join(h.o.Dir, ongoingName))
	if err != nil || json.Unmarshal(text, &o) != nil {
		return ongoing{}
	}
	return o
}

// keepOngoing writes the file whenever it would change. It leaves out the lag that a copy has while it keeps up.
func (h *Host) keepOngoing(ctx context.Context) {
	saved, _ := json.Marshal(h.readOngoing()) // it has only numbers and texts
	for ctx.Err() == nil {
		usual := ongoingInterval
		select {
		case <-time.After(ongoingInterval):
		case <-ctx.Done():
			usual = 0
		}
		text, _ := json.Marshal(ongoing{h.problems.Announced(), replica.Laggings(h.replicas, usual)}) // as above
		if bytes.Equal(text, saved) {
			continue
		} else if err := disk.ReplacePath(filepath.Join(h.o.Dir, ongoingName), text); err != nil {
			h.log.Debug("a restart would repeat the events of the present problems", "err", err)
			continue
		}
		saved = text
	}
}
