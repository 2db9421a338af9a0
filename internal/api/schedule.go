package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/base/plural"
)

// Schedule is the plan for the VMs.
type Schedule struct {
	Host     string           `json:"host"` // that has made it
	Majority bool             `json:"majority"`
	VMs      []Planned        `json:"vms"` // by name
	Options  []ScheduleOption `json:"options,omitempty"`
	Cost     *Cost            `json:"cost,omitempty"` // nil for members of projects
}

// Planned is the plan for one VM.
type Planned struct {
	VM     string   `json:"vm"`
	Rules  Policy   `json:"rules"` // joined with those of its folders
	From   string   `json:"from"`
	To     string   `json:"to,omitempty"`    // empty: it stays
	Cause  string   `json:"cause,omitempty"` // of the move: latency, cost, rule or risk
	Reason string   `json:"reason"`          // why it moves, or why it stays
	Wait   string   `json:"wait,omitempty"`  // why it does not move now
	Advice string   `json:"advice,omitempty"`
	With   []string `json:"with,omitempty"` // VMs that move with it

	NowMs      float64  `json:"now_ms"` // mean round trip of its set's clients
	ExpectedMs float64  `json:"expected_ms"`
	MoveBytes  int64    `json:"move_bytes,omitempty"`
	MovePrice  float64  `json:"move_price,omitempty"`
	Commands   []string `json:"commands,omitempty"` // that carry out the move
}

// ScheduleOption is what a site would mean for a VM's set.
type ScheduleOption struct {
	Site         string  `json:"site"`
	Host         string  `json:"host,omitempty"`
	Why          string  `json:"why,omitempty"` // it cannot be there
	Ms           float64 `json:"ms"`
	PricePerHour float64 `json:"price_per_hour"`
}

// Cost is what the cluster costs, now and after the plan.
type Cost struct {
	HostsPerHour           float64  `json:"hosts_per_hour"`
	MachinesPerHour        float64  `json:"machines_per_hour"` // the part of that which VMs use, by memory
	TrafficPerHour         float64  `json:"traffic_per_hour"`  // of VMs between sites
	PlannedMachinesPerHour float64  `json:"planned_machines_per_hour"`
	PlannedTrafficPerHour  float64  `json:"planned_traffic_per_hour"`
	Moves                  float64  `json:"moves"`           // once
	Freed                  []string `json:"freed,omitempty"` // hosts with a price whose last VM would leave
}

// ApplySchedule is a request to carry out the plan.
type ApplySchedule struct {
	VMs []string `json:"vms,omitempty" names:"vm"` // only the sets of these; empty: all
}

// Applied is its result.
type Applied struct {
	Decisions []Decision `json:"decisions"`
}

// Decision says that VMs have moved or are moving, and why.
type Decision struct {
	Number uint64        `json:"number"`
	At     time.Time     `json:"at"`
	Host   string        `json:"host"`         // that carries it out
	By     string        `json:"by,omitempty"` // empty: the scheduler
	Cause  string        `json:"cause"`        // as in Planned, or leaving or hand
	Reason string        `json:"reason"`
	Moves  []DecidedMove `json:"moves"`
	State  string        `json:"state"` // moving, done or failed
	Error  string        `json:"error,omitempty"`
}

// DecidedMove is a part of a Decision.
type DecidedMove struct {
	VM   string `json:"vm"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Policy is what people have said about a VM or a folder. An empty field leaves it to the folder above.
type Policy struct {
	Name     string   `json:"name"`               // that of a folder ends with a slash; "/": all VMs
	Mode     string   `json:"schedule,omitempty"` // off, advise or auto
	Hours    string   `json:"hours,omitempty"`    // in which it may be moved, as in 22:00-06:00 UTC
	Priority int      `json:"priority,omitempty"` // 1 to 100: higher ones leave a host first
	Near     []string `json:"near,omitempty"`
	Apart    []string `json:"apart,omitempty"`
	Sites    []string `json:"sites,omitempty"`

	// CopiesOutside, in the answer to a change, has the volumes and images whose placements still name other sites.
	CopiesOutside []string `json:"copies_outside,omitempty"`
}

// SetPolicy is a request to change a Policy. A field that is nil stays; an empty one is removed.
type SetPolicy struct {
	Name     string    `json:"name" names:"vm"`
	Mode     *string   `json:"schedule,omitempty"`
	Hours    *string   `json:"hours,omitempty"`
	Priority *int      `json:"priority,omitempty"`
	Near     *[]string `json:"near,omitempty" names:"vm"`
	Apart    *[]string `json:"apart,omitempty" names:"vm"`
	Sites    *[]string `json:"sites,omitempty"`
}

// Demand is the traffic of a VM, both ways, with the clients at a site or with another VM.
type Demand struct {
	VM             string  `json:"vm"`
	Site           string  `json:"site,omitempty"` // where the clients enter
	Peer           string  `json:"peer,omitempty"` // the other VM
	BytesPerSecond float64 `json:"bytes_per_second"`
	Bytes          uint64  `json:"bytes"`
	Connections    uint64  `json:"connections"`
	AccessMs       float64 `json:"access_ms,omitempty"` // round trip between the clients and their site's relay
	RTTMs          float64 `json:"rtt_ms,omitempty"`    // between them and the VM, AccessMs included
}

// Figures are the resources of a host.
type Figures struct {
	CPUs          int     `json:"cpus"`
	Load          float64 `json:"load"` // processes that wait for or use a processor, over five minutes
	MemoryBytes   int64   `json:"memory_bytes"`
	VMMemoryBytes int64   `json:"vm_memory_bytes"` // of the VMs that run there
	FreeBytes     int64   `json:"free_bytes"`      // on its disk
	Full          bool    `json:"full,omitempty"`  // its disk takes no more writes

	ReclaimableBytes int64  `json:"reclaimable_bytes,omitempty"` // guests can use them in addition to the free ones
	RoomBytes        *int64 `json:"room_bytes,omitempty"`        // as in DiskSpace

	Version string `json:"version,omitempty"` // of its program; releases up to 0.4 do not say it

	Rebuilds *Rebuilds `json:"rebuilds,omitempty"`

	Problem string `json:"problem,omitempty"` // the code of the first problem in its status; releases up to 0.5 do not say it
}

// Measurements is what one host knows for the scheduler.
type Measurements struct {
	Figures
	AgeMs  float64            `json:"age_ms"`           // of Demand
	RTTMs  map[string]float64 `json:"rtt_ms,omitempty"` // to other sites
	Demand []Demand           `json:"demand,omitempty"`
	VMs    []VMSize           `json:"vms,omitempty"`
}

// VMSize is what a move of a VM would send.
type VMSize struct {
	VM        string `json:"vm"`
	UsedBytes int64  `json:"used_bytes"` // of its memory
	DiskBytes int64  `json:"disk_bytes"`
}

// HostNotice says why a host takes no new VMs.
type HostNotice struct {
	Why string    `json:"why"`
	At  time.Time `json:"at"` // its deadline, or the time of the warning
}

// DrainHost is a request that a host leaves, or stays after all.
type DrainHost struct {
	WithinMs int64 `json:"within_ms,omitempty"` // 0: an hour
	Cancel   bool  `json:"cancel,omitempty"`    // what has moved stays where it is
	DryRun   bool  `json:"dry_run,omitempty"`
}

// DrainReport is what became of the VMs and data of a host that leaves, or the plan for them.
type DrainReport struct {
	Host           string      `json:"host"`
	DryRun         bool        `json:"dry_run"`
	By             *time.Time  `json:"by,omitempty"`     // nil after Cancel
	BytesPerSecond int64       `json:"bytes_per_second"` // that it could send
	VMs            []DrainedVM `json:"vms"`              // the most important first
	Volumes        int         `json:"volumes"`          // other volumes that have moved, or would
	Left           []string    `json:"left"`             // volumes and images that depend on the host
	TotalMs        float64     `json:"total_ms"`

	Dependents  []Dependent `json:"dependents,omitempty"`  // all that still depends on the host, or would
	Awaited     []Dependent `json:"awaited,omitempty"`     // in a dry run: the guests, programs and jobs that it would wait for
	Interrupted []string    `json:"interrupted,omitempty"` // for each volume that has moved under its users, their names
	// Weakened has the placements of other hosts' volumes and VMs that do not hold while the host is off.
	Weakened []Shortfall `json:"weakened,omitempty"`
}

// DrainedVM is what became of one VM.
type DrainedVM struct {
	VM       string  `json:"vm"`
	Priority int     `json:"priority"`
	To       string  `json:"to,omitempty"`
	Way      string  `json:"way"` // live, restart, stopped or stays
	Reason   string  `json:"reason"`
	PauseMs  float64 `json:"pause_ms,omitempty"`
	DoneMs   float64 `json:"done_ms,omitempty"` // from the notice until it ran at its new host

	Warnings    []string `json:"warnings,omitempty"`    // affinity rules that had to give way
	Interrupted string   `json:"interrupted,omitempty"` // as in Migration
}

// The ways of a DrainedVM.
const (
	WayLive    = "live"
	WayRestart = "restart" // it was shut down, and has booted at the other host
	WayStopped = "stopped"
	WayStays   = "stays"
)

// Err returns what still depends on the host, or nil.
func (d *DrainReport) Err() error {
	var err error
	if i := slices.IndexFunc(d.VMs, func(vm DrainedVM) bool { return vm.Way == WayStays }); i >= 0 {
		err = fmt.Errorf("virtual machine %q stays at %s: %s: %w", d.VMs[i].VM, d.Host, d.VMs[i].Reason, scstore.ErrBusy)
	} else if len(d.Dependents) > 0 {
		err = fmt.Errorf("host %s cannot be switched off, because of %s: %w", d.Host, NameDependents(d.Dependents), scstore.ErrBusy)
		if hint := d.Dependents[0].Hint; hint != "" {
			return scstore.Hint(err, "%s", hint)
		}
	} else if len(d.Left) > 0 && !d.DryRun { // a host of an earlier release
		left := plural.Phrase(len(d.Left), "volume or image depends", "volumes and images depend")
		err = fmt.Errorf("%s on %s, such as %s: %w", left, d.Host, strings.Join(d.Left[:min(len(d.Left), 3)], ", "), scstore.ErrBusy)
	}
	if err != nil {
		return scstore.Hint(err, "keep the host running if you can, fix the cause, and repeat the command")
	}
	return nil
}
