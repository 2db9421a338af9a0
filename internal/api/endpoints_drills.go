package api

import (
	"context"
	"strings"
	"time"

	"scstore/internal/api/caller"
)

// Drilling tests whether VMs would boot at another site.
type Drilling interface {
	// Drill boots clones, records the verdicts, and removes the clones. A guest that does not boot is a verdict, and no
	// error. Errors: ErrNotFound, ErrInvalid, ErrNoMajority; ErrBusy while the host runs another drill.
	Drill(ctx context.Context, name string, req Drill) (DrillReport, error)
}

// DrillPrefix begins the name of the top folder with the clones of a drill. No project can have such a name.
const DrillPrefix = ".drill-"

// InDrill reports whether a volume or a VM belongs to a drill. No policy of a folder applies to those.
func InDrill(name string) bool { return strings.HasPrefix(name, DrillPrefix) }

// Drill is a request for a drill.
type Drill struct {
	With     []string `json:"with,omitempty" names:"vm"`  // further VMs; all boot together, and reach each other
	To       string   `json:"to,omitempty" names:"place"` // SITE or SITE/HOST; empty: the host that would take the first one over
	From     string   `json:"from,omitempty"`             // a backup target, from which the VMs boot at the host that gets the request
	At       string   `json:"at,omitempty"`               // as in HistoryQuery; empty: the newest data of that host
	Port     uint16   `json:"port,omitempty"`             // a guest passes when it accepts a TCP connection there; 0: when its agent answers
	WithinMs int64    `json:"within_ms,omitempty"`        // how long a guest may take; 0: five minutes
}

// DrillReport is the result of a drill.
type DrillReport struct {
	Passed   bool           `json:"passed"` // by all VMs
	Verdicts []DrillVerdict `json:"verdicts"`
	Warnings []string       `json:"warnings,omitempty"`

	// IfLost has for each VM what the loss of its host and of its site would do. A drill boots it at only one of the successors.
	IfLost []IfLost `json:"if_lost,omitempty"`
}

// DrillVerdict is the result of a drill for one VM.
type DrillVerdict struct {
	VM      string    `json:"vm"`
	At      time.Time `json:"at"`
	Host    string    `json:"host,omitempty"` // SITE/HOST
	From    string    `json:"from,omitempty"` // as in Drill
	Passed  bool      `json:"passed"`
	Failure string    `json:"failure,omitempty"`
	Port    uint16    `json:"port,omitempty"`    // as in Drill
	BootMs  int64     `json:"boot_ms,omitempty"` // from the start of the clone until it has answered
	Point   string    `json:"point,omitempty"`   // the time of the backup, or of the restore point that was asked for
	// DataAgeMs is how far the data were behind the VM when the drill began. It is missing if that is unknown.
	DataAgeMs *int64 `json:"data_age_ms,omitempty"`
}

var drill = declare(op[namedWith[Drill], DrillReport]{
	id: "Drill", route: "POST /v1/vms/{name}/drill", rule: need(operator, InName).orHost(), job: "drill", despiteLock: true,
	also: func(ctx context.Context, in namedWith[Drill]) error {
		return caller.Need(ctx, operator, in.Body.With...)
	},
	serve: func(ctx context.Context, s Service, in namedWith[Drill]) (DrillReport, error) {
		return s.Drill(ctx, in.Name, in.Body)
	},
	unaudited: "each verdict is an event",
})

// Drill boots clones of VMs at the host that would take them over, on isolated copies of their networks, and removes them.
func (c Calls) Drill(ctx context.Context, name string, req Drill) (DrillReport, error) {
	return drill.call(ctx, c, namedWith[Drill]{name, req})
}
