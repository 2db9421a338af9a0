package api

import (
	"fmt"
	"time"

	"scstore"
)

// Never is the Placement.DegradeAfterMs with which flushes wait for a lost site until it returns.
const Never = -1

// Protection says what would happen if the owner of a volume were lost now. Only placements with mode sync or
// automatic failover have one.
type Protection struct {
	InSync   []string   `json:"in_sync"`         // sites that have every flushed write
	Since    *time.Time `json:"since,omitempty"` // of the last change of InSync
	Lossless bool       `json:"lossless"`        // a host that answers at another site has them
	// Manual says why a person would have to promote the volume; empty: another host takes over.
	Manual   string    `json:"manual,omitempty"`
	Takeover *Takeover `json:"takeover,omitempty"` // the last one

	InSyncHosts []string `json:"in_sync_hosts,omitempty"` // SITE/HOST of the copies for which flushes wait
}

// Takeover is the report of an automatic failover. Times are by the clock of the host that has carried it out.
type Takeover struct {
	From     string           `json:"from"` // SITE/HOST
	To       string           `json:"to"`
	Position scstore.Position `json:"position"` // from which the history continues
	Lossless bool             `json:"lossless"` // every flushed write is kept
	// Committed epochs that are not kept. If Lossless is set, no flush of them was answered.
	LostEpochs uint64 `json:"lost_epochs"`
	// LostBytes are those of the old owner's branch, which has all writes that are not kept. It is nil until that
	// host is back.
	LostBytes   *int64 `json:"lost_bytes"`
	LostSeconds int64  `json:"lost_seconds"` // the longest span of the flushed writes that are not kept

	LastAnswerAt time.Time  `json:"last_answer_at"` // the old owner's last renewal of its lease
	LeaseOverAt  time.Time  `json:"lease_over_at"`
	TakenAt      time.Time  `json:"taken_at"`
	BootedAt     *time.Time `json:"booted_at,omitempty"`  // in a VMHistory, while the new host remembers it
	AnswersAt    *time.Time `json:"answers_at,omitempty"` // likewise: the guest has sent its first packet
}

// Loss describes what was lost.
func (t *Takeover) Loss() string {
	switch {
	case t.Lossless:
		return "no flushed write was lost"
	case t.LostBytes != nil && *t.LostBytes == 0:
		return "nothing was lost"
	case t.LostBytes != nil:
		return fmt.Sprintf("lost: %d bytes, the writes of at most %d s", *t.LostBytes, t.LostSeconds)
	}
	return fmt.Sprintf("lost: the writes of at most %d s", t.LostSeconds)
}
