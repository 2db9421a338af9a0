package api

// PlaceVM asks which hosts may take a VM. Hosts are SITE/HOST.
type PlaceVM struct {
	Name   string // of the VM, whose rules and those of its folders hold. If it exists, its own host is left out
	To     string // only hosts at this SITE or SITE/HOST; empty: all
	Prefer string // a host that is better than others which keep the same rules
	Lost   bool   // its host is lost: the answer is for a promote

	// These are for a VM that does not exist yet.
	CPUs        int
	MemoryBytes int64

	Near, Apart []string    // further VMs for affinity, which may be pending
	Soft        bool        // these two only order the hosts
	Pending     []PendingVM // count although they do not run yet
}

// PendingVM is a VM that is being built.
type PendingVM struct {
	Name, Host  string
	MemoryBytes int64
}

// Places is the answer to a PlaceVM.
type Places struct {
	Hosts []string // the best first; at least one
}
