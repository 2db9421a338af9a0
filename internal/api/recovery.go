package api

import "scstore"

// Recovery describes what a stopped host knows, and so what a new incarnation of its cluster begins with.
type Recovery struct {
	DryRun      bool   `json:"dry_run"`
	Host        string `json:"host"`        // SITE/HOST
	Incarnation uint64 `json:"incarnation"` // the new one
	// Decisions counts the commands of all groups that the host knows of. Later ones are forgotten.
	Decisions uint64            `json:"decisions"`
	Admits    bool              `json:"admits"` // other hosts can join through it
	Others    []string          `json:"others"` // hosts that are refused until they join again
	Volumes   []RecoveredVolume `json:"volumes"`
}

// RecoveredVolume is a volume or an image in a Recovery.
type RecoveredVolume struct {
	Name   string                      `json:"name"`
	Owner  string                      `json:"owner,omitempty"` // SITE/HOST
	Head   scstore.Position            `json:"head"`
	Copies map[string]scstore.Position `json:"copies"` // complete ones, by SITE/HOST, without the owner's
}
