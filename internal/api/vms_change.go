package api

// ChangeVM is a request to change a VM. Empty fields change nothing.
type ChangeVM struct {
	CPUs        int    `json:"cpus,omitempty"`
	MemoryBytes int64  `json:"memory_bytes,omitempty"`
	Restart     string `json:"restart,omitempty"`

	Attach         []string `json:"attach,omitempty" names:"volume"`
	Detach         []string `json:"detach,omitempty" names:"volume"` // they stay as volumes
	AddNetworks    []string `json:"add_networks,omitempty" names:"network"`
	RemoveNetworks []string `json:"remove_networks,omitempty" names:"network"`
	AddTags        []string `json:"add_tags,omitempty"`
	RemoveTags     []string `json:"remove_tags,omitempty"`
	AddSSHKeys     []string `json:"add_ssh_keys,omitempty"`

	// As in VMSettings.
	Firmware    string  `json:"firmware,omitempty"`
	DiskBus     string  `json:"disk_bus,omitempty"`
	NIC         string  `json:"nic,omitempty"`
	Boot        string  `json:"boot,omitempty"`
	CDROM       *string `json:"cdrom,omitempty" names:"volume"` // "" empties the drive
	Description *string `json:"description,omitempty"`
	Autostart   *int    `json:"autostart,omitempty"`
	CPU         string  `json:"cpu,omitempty"`
	Machine     string  `json:"machine,omitempty"`
	OS          string  `json:"os,omitempty"`
	SecureBoot  *bool   `json:"secure_boot,omitempty"`
	TPM         *bool   `json:"tpm,omitempty"`

	// UUIDSerials gives the disks of Attach serial numbers as in OpenStack: the beginning of their id, with dashes.
	UUIDSerials bool `json:"uuid_serials,omitempty"`

	// NewHardware gives it the newest hardware that its hosts share.
	NewHardware bool `json:"new_hardware,omitempty"`

	// DryRun checks the change and gives its warnings. The answer describes the VM as it still is.
	DryRun bool `json:"dry_run,omitempty"`
}

// Change returns the request that gives a VM these settings.
func (s VMSettings) Change() ChangeVM {
	c := ChangeVM{Firmware: s.Firmware, DiskBus: s.DiskBus, NIC: s.NIC, Boot: s.Boot, AddTags: s.Tags, CPU: s.CPU, Machine: s.Machine, OS: s.OS}
	if s.SecureBoot {
		c.SecureBoot = &s.SecureBoot
	}
	if s.TPM {
		c.TPM = &s.TPM
	}
	if s.CDROM != "" {
		c.CDROM = &s.CDROM
	}
	if s.Description != "" {
		c.Description = &s.Description
	}
	if s.Autostart != 0 {
		c.Autostart = &s.Autostart
	}
	return c
}

// SnapshotVM is a request for a snapshot of all disks of a VM.
type SnapshotVM struct {
	Snapshot string `json:"snapshot"`          // its name, without that of a volume
	Quiesce  bool   `json:"quiesce,omitempty"` // the guest's agent freezes its file systems first
}

// VMSnapshot is its result.
type VMSnapshot struct {
	VM       string   `json:"vm"`
	Snapshot string   `json:"snapshot"`
	Volumes  []string `json:"volumes"`  // each has a snapshot of that name now
	PauseMs  float64  `json:"pause_ms"` // of the guest; 0 if the VM is stopped
}

// RollbackVM is a request to return the disks of a VM to a snapshot.
type RollbackVM struct {
	Snapshot string `json:"snapshot"`
	DryRun   bool   `json:"dry_run,omitempty"`
	Restart  bool   `json:"restart,omitempty"` // cut the power of a VM that runs, and start it afterwards
	// KeepNewer goes back past newer snapshots, which stay. Only a VM without a history policy needs it.
	KeepNewer bool `json:"keep_newer,omitempty"`
}

// VMRollback is its result, or a preview.
type VMRollback struct {
	VM        string     `json:"vm"`
	Snapshot  string     `json:"snapshot"`
	DryRun    bool       `json:"dry_run"`
	Disks     []Rollback `json:"disks"`
	Kept      []string   `json:"kept"`               // disks that are not in the snapshot, which stay as they are
	Detached  []string   `json:"detached,omitempty"` // volumes in the snapshot that the VM has no more; they stay too
	Undo      string     `json:"undo,omitempty"`     // the name of the restore point with the content from before; empty: there is none
	Restarted bool       `json:"restarted,omitempty"`
}

// VMUsage is the resource usage of a VM during the last second.
type VMUsage struct {
	VM                     string  `json:"vm"`
	CPUs                   float64 `json:"cpus"`         // busy processors of its host
	MemoryBytes            int64   `json:"memory_bytes"` // in use, as the guest says; else as its host sees it
	ReadBytesPerSecond     float64 `json:"read_bytes_per_second"`
	WrittenBytesPerSecond  float64 `json:"written_bytes_per_second"`
	RequestsPerSecond      float64 `json:"requests_per_second"` // reads, writes and flushes
	LatencyMs              float64 `json:"latency_ms"`          // their mean
	SentBytesPerSecond     float64 `json:"sent_bytes_per_second"`
	ReceivedBytesPerSecond float64 `json:"received_bytes_per_second"`
}
