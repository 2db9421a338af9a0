package api

import (
	"time"

	"scstore"
)

// Offers is the hardware that a host has for VMs.
type Offers struct {
	Accel string   `json:"accel,omitempty"` // as in VM; empty without a hypervisor
	Parts []string `json:"parts"`           // processors, their options, machine types and devices, as in VM.CPUModel
}

// MaxBootBytes is the limit of a kernel, an initrd and a configuration together. They are in
// one request.
const MaxBootBytes = 128 << 20

// CreateVM is a request for a new VM. Its disk is a new volume of its name: a clone of
// Image, or empty with SizeBytes alone. Or its disks are Volumes, which exist. Or it is a clone of
// the VM From.
type CreateVM struct {
	Name        string   `json:"name"`
	CPUs        int      `json:"cpus"`
	MemoryBytes int64    `json:"memory_bytes"` // whole MiB
	Image       string   `json:"image,omitempty" names:"volume"`
	SizeBytes   int64    `json:"size_bytes,omitempty"` // of the first disk; 0 with Image: its size
	Volumes     []string `json:"volumes,omitempty" names:"volume"`
	Networks    []string `json:"networks,omitempty" names:"network"` // in which it gets a port
	IPs         []string `json:"ips,omitempty"`                      // its address in each of Networks; missing or "auto": any
	UUID        string   `json:"uuid,omitempty"`                     // its id, which the guest sees in SMBIOS; empty: a random one
	DryRun      bool     `json:"dry_run,omitempty"`                  // check all but its disks, and create nothing
	Restart     string   `json:"restart,omitempty"`                  // "no", "on-failure" or "anywhere"; empty: no
	VMSettings

	// At is the SITE or SITE/HOST for a VM with new disks; empty: the host that answers. A clone cannot have it.
	At string `json:"at,omitempty" names:"place"`

	// CardOrder has the networks of ports that Volumes have already, in the order of the guest's cards. Those of
	// Networks follow them, in their order.
	CardOrder []string `json:"card_order,omitempty" names:"network"`

	// MoreImages are the bases of further disks after that of Image: NAME.disk2 and so on.
	MoreImages []string `json:"more_images,omitempty" names:"volume"`

	// From is a VM whose disks are cloned at its Snapshot. The new one gets its size, networks and settings,
	// unless the request names others.
	From     string `json:"from,omitempty" names:"vm"`
	Snapshot string `json:"snapshot,omitempty"`

	// Kernel and Initrd boot the guest instead of its first disk.
	Kernel    []byte `json:"kernel,omitempty"`
	Initrd    []byte `json:"initrd,omitempty"`
	Arguments string `json:"arguments,omitempty"` // of the kernel

	UserData []byte   `json:"user_data,omitempty"` // for cloud-init
	SSHKeys  []string `json:"ssh_keys,omitempty"`  // public keys for the guest's default user

	ConfigDrive *ConfigDrive `json:"config_drive,omitempty"` // its seed is in OpenStack's format, and UserData may be anything

	SeedCD      bool `json:"seed_cd,omitempty"`      // the guest sees its seed as a CD, not as a disk
	UUIDSerials bool `json:"uuid_serials,omitempty"` // as in ChangeVM
}

// ConfigDrive is what a guest of OpenStack is told about its server.
type ConfigDrive struct {
	Name     string            `json:"name,omitempty"`
	Hostname string            `json:"hostname,omitempty"` // empty: the VM's name, for both
	Zone     string            `json:"zone,omitempty"`
	Project  string            `json:"project,omitempty"` // its id
	Index    int               `json:"index,omitempty"`   // among the servers of one request
	Metadata map[string]string `json:"metadata,omitempty"`
	Keys     []GuestKey        `json:"keys,omitempty"`
	Files    []GuestFile       `json:"files,omitempty"` // that the guest writes at its first boot
}

// The limits of the files on a config drive.
const (
	MaxGuestFiles     = 128
	MaxGuestFileBytes = 64 << 10 // of all paths and contents together
)

// GuestFile is a file for a guest.
type GuestFile struct {
	Path     string `json:"path"`
	Contents []byte `json:"contents,omitempty"`
}

// GuestKey is the public half of a key pair.
type GuestKey struct {
	Name string `json:"name"`
	Type string `json:"type"` // "ssh" or "x509"
	Data string `json:"data"`
}

// VMSettings are the optional parts of a VM's definition. An empty field means its first value.
type VMSettings struct {
	Firmware    string   `json:"firmware,omitempty"`             // "bios" or "uefi"
	DiskBus     string   `json:"disk_bus,omitempty"`             // "virtio", "scsi" or "sata"
	NIC         string   `json:"nic,omitempty"`                  // "virtio" or "e1000e"
	Boot        string   `json:"boot,omitempty"`                 // what is tried first: "disk" or "cdrom"
	CDROM       string   `json:"cdrom,omitempty" names:"volume"` // the image in its drive
	Description string   `json:"description,omitempty"`
	Tags        []string `json:"tags,omitempty"`
	// Autostart, if not 0, starts it again after a restart of its host. Lower numbers start first.
	Autostart int `json:"autostart,omitempty"`

	CPU        string `json:"cpu,omitempty"`         // "auto", a level such as "x86-64-v3", a model of QEMU, or "host"
	Machine    string `json:"machine,omitempty"`     // "pc" or "q35"
	OS         string `json:"os,omitempty"`          // "linux" or "windows"
	SecureBoot bool   `json:"secure_boot,omitempty"` // it brings UEFI and q35
	TPM        bool   `json:"tpm,omitempty"`         // it brings UEFI
}

// VM describes a VM.
type VM struct {
	Name        string     `json:"name"`
	ID          string     `json:"id"`
	State       VMState    `json:"state"`
	Detail      string     `json:"detail,omitempty"` // why it stopped, or is paused
	Host        string     `json:"host"`             // SITE/HOST that owns its disks; empty: several
	CPUs        int        `json:"cpus"`
	CPUModel    string     `json:"cpu_model"`
	MemoryBytes int64      `json:"memory_bytes"`
	Disks       []VMDisk   `json:"disks"`
	Nets        []VMNet    `json:"nets,omitempty"`
	Restart     string     `json:"restart"`
	Restarts    int        `json:"restarts"`           // after failures, since it was started
	Schedule    string     `json:"schedule,omitempty"` // its mode, as in Policy
	Accel       string     `json:"accel,omitempty"`
	AccelWhy    string     `json:"accel_why,omitempty"`
	CreatedAt   *time.Time `json:"created_at,omitempty"`
	VMSettings

	// Lists leave these out.
	IfLost        *IfLost             `json:"if_lost,omitempty"`
	Snapshots     []string            `json:"snapshots,omitempty"`
	SnapshotDisks map[string][]VMDisk `json:"snapshot_disks,omitzero"` // of each; also those that were detached since
	Pending       []string            `json:"pending,omitempty"`       // changed parts that take effect at its next start
	Guest         *VMGuest            `json:"guest,omitempty"`         // nil without an agent
	WaitedMs      int64               `json:"waited_ms,omitempty"`     // for blocks of other hosts, since it has booted or arrived

	// IncompleteSnapshots has the volumes whose part of a snapshot was removed, or left out by a promote.
	IncompleteSnapshots map[string][]string `json:"incomplete_snapshots,omitempty"`
	// Warnings say which policies a change has weakened, and which volumes it has flattened. Only the answers to CreateVM
	// and ChangeVM have them.
	Warnings []string `json:"warnings,omitempty"`
}

// VMGuest is what a guest's agent says. It need not be true.
type VMGuest struct {
	Name      string   `json:"name"`
	Addresses []string `json:"addresses"`
}

// VMState is the state of a VM.
type VMState string

// The states.
const (
	VMStopped  VMState = "stopped"
	VMStarting VMState = "starting"
	VMRunning  VMState = "running"
	VMPaused   VMState = "paused" // by PauseVM, or it waits for space on its host or for a lease
	VMAsleep   VMState = "asleep" // it runs, but the guest has suspended itself
	VMStopping VMState = "stopping"
	VMMoving   VMState = "moving" // to another host; the guest may run meanwhile
	VMFailed   VMState = "failed"
)

// VMDisk is a disk of a VM.
type VMDisk struct {
	Volume    string           `json:"volume"` // its name; empty if it was removed through a mount
	ID        scstore.VolumeID `json:"id"`
	SizeBytes int64            `json:"size_bytes"`
	Made      bool             `json:"made"`                // created with the VM, and removed with it
	Seed      bool             `json:"seed"`                // the guest's configuration; read-only
	Variables bool             `json:"variables,omitempty"` // of UEFI; the guest sees no disk
	Serial    string           `json:"serial,omitempty"`    // that the guest sees
	Device    string           `json:"device,omitempty"`    // its name in a Linux guest, if that is known
}

// VMNet is a network card of a VM: its port in a network.
type VMNet struct {
	Network string `json:"network"`
	Port    string `json:"port"`
	Address string `json:"address"`
	Public  string `json:"public,omitempty"` // its public address
	Exit    *Exit  `json:"exit,omitempty"`   // of the VM's host, while it runs
}

// VMList is the response to a listing, sorted by name.
type VMList struct {
	VMs []VM `json:"vms"`
}

// VMRemoval is the result of a removal, or a preview.
type VMRemoval struct {
	VM      VM       `json:"vm"`
	DryRun  bool     `json:"dry_run"`
	Removed []string `json:"removed"` // volumes
	Kept    []string `json:"kept"`    // volumes that the VM used and did not create

	RemovedPorts []string `json:"removed_ports,omitempty"` // as NETWORK/PORT
	KeptPorts    []string `json:"kept_ports,omitempty"`    // they stay with the volumes that are kept
	Interrupted  string   `json:"interrupted,omitempty"`   // names the users that lose its volumes

	Frees *Freed   `json:"frees,omitempty"` // only in a dry run
	Trash *InTrash `json:"trash,omitempty"` // nil: it cannot be brought back

	Warnings []string `json:"warnings,omitempty"` // about the policies that the kept volumes lose
}

// Migrate is a request to move a VM.
type Migrate struct {
	To     string `json:"to" names:"place"` // SITE or SITE/HOST; empty: any other host
	Cold   bool   `json:"cold"`             // shut the guest down, and boot it at the other host
	Force  bool   `json:"force"`            // with Cold: cut the power
	DryRun bool   `json:"dry_run"`          // check, and move nothing
	// PostCopy has the guest continue at the other host before all of its memory is there.
	PostCopy bool `json:"post_copy,omitempty"`
	// BytesPerSecond limits the sending of memory while the guest runs; 0: no limit.
	BytesPerSecond int64 `json:"bytes_per_second,omitempty"`
	// GraceMs, with Cold, cuts the power of a guest that has not shut down after so long; 0: the move fails.
	GraceMs int64 `json:"grace_ms,omitempty"`
	// Scheduled says that the scheduler asks. It leaves the VM alone for a day after any other move.
	Scheduled bool `json:"scheduled,omitempty"`
	// IgnoreAffinity allows a host that the VM must be apart from.
	IgnoreAffinity bool `json:"ignore_affinity,omitempty"`
}

// Migration is the result of a move, or a preview. In the preview of a VM that runs,
// MemoryBytes, PauseMs and TotalMs are what to expect at the rate of BytesPerSecond, which was
// measured.
type Migration struct {
	VM           string  `json:"vm"`
	DryRun       bool    `json:"dry_run"`
	From         string  `json:"from"` // SITE/HOST
	To           string  `json:"to"`
	Disks        int     `json:"disks"`
	DiskBytes    int64   `json:"disk_bytes"` // data of the disks, without their images
	RTTMs        float64 `json:"rtt_ms"`
	MissingBytes int64   `json:"missing_bytes"` // not yet at the new host; fetched when they are read
	// Unconfirmed says that the new host has not reported in time that it serves the disks. It may lack more than
	// MissingBytes.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// PauseMs is the time from the guest's pause until the old host knows that it runs at the new
	// one; 0 if the guest was shut down.
	PauseMs float64 `json:"pause_ms"`
	TotalMs float64 `json:"total_ms"`

	MemoryBytes    int64 `json:"memory_bytes,omitempty"`
	BytesPerSecond int64 `json:"bytes_per_second,omitempty"`

	BegunAt *time.Time      `json:"begun_at,omitempty"`
	Steps   []MigrationStep `json:"steps,omitempty"`
	Error   string          `json:"error,omitempty"` // in a history: why it failed, in the last step

	Warnings []string `json:"warnings,omitempty"` // affinity rules that do not hold at the new host

	Interrupted string `json:"interrupted,omitempty"` // names the users that lose their connections to its disks
}

// MigrationStep is a part of a move.
type MigrationStep struct {
	Name  string  `json:"name"`
	Ms    float64 `json:"ms"`
	Bytes int64   `json:"bytes"` // of memory that was sent
}

// VMHistory has the latest moves of a VM, the oldest first. Each host remembers those from
// it until it restarts, up to a limit for all VMs together.
type VMHistory struct {
	Migrations []Migration `json:"migrations"`
	Silent     []string    `json:"silent,omitempty"`   // hosts that did not answer: their part is missing
	Takeover   *Takeover   `json:"takeover,omitempty"` // the last one of its first disk
}

// VMNeeds is what a VM needs of a host. An empty field needs nothing.
type VMNeeds struct {
	MemoryBytes    int64  `json:"memory_bytes"`
	Model          string `json:"cpu_model"`
	Cards          bool   `json:"cards,omitempty"`           // it has network cards
	Accel          string `json:"accel,omitempty"`           // as VM.Accel, if its memory moves
	Vendor         string `json:"vendor,omitempty"`          // of the processor, if its memory moves
	PostCopy       bool   `json:"post_copy,omitempty"`       // its memory shall follow it
	VariablesBytes int64  `json:"variables_bytes,omitempty"` // of its UEFI
	CD             string `json:"cd,omitempty"`              // the NBD export in its drive
	Processor      string `json:"processor,omitempty"`       // a digest of its host's, if it sees that and its memory moves
}

// Evacuation is a plan for the VMs at a place, or what became of it.
type Evacuation struct {
	From   string        `json:"from"` // SITE or SITE/HOST
	DryRun bool          `json:"dry_run"`
	VMs    []EvacuatedVM `json:"vms"` // by name
}

// EvacuatedVM is a VM that has to leave its host. Hosts are SITE/HOST.
type EvacuatedVM struct {
	VM          string     `json:"vm"`
	From        string     `json:"from"`
	To          []string   `json:"to"`                  // hosts that may take it, the best first
	MemoryBytes int64      `json:"memory_bytes"`        // to send; 0 if it does not run
	Migration   *Migration `json:"migration,omitempty"` // how it moved
	Error       *Error     `json:"error,omitempty"`     // why it stayed

	BreaksAffinity []string `json:"breaks_affinity,omitempty"` // those of To at which an affinity rule would not hold
}
