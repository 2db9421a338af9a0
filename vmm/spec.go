package vmm

import (
	"io"
	"slices"

	"scstore/consensus/meta"
)

// Spec describes a process. It is stored beside the process and sent along with its memory, as JSON, because
// the record may change while it runs. So its fields keep their names.
type Spec struct {
	ID          meta.VMID
	Name        string // for people who list processes
	Run         uint64
	CPUModel    string
	CPUs        uint32 // at its start
	AddedCPUs   uint32
	MemoryBytes int64   // at its start
	AddedMemory []int64 // bytes of each module
	Disks       []Disk  // in the guest's order
	Nets        []Net
	Keys        string // a digest of meta.VMSettings.Keys

	// Asked has the exports and the Ethernet addresses of devices that the guest was asked to give up.
	Asked []string `json:",omitempty"`

	// These need an Equipped model.
	Bus, NIC, Boot string // as in meta.VMSettings
	CD             string // the NBD export in its drive
	Variables      string // the NBD export with those of UEFI; empty: it has a BIOS
	VariablesBytes int64
	SeedCD         bool   `json:",omitempty"` // as in meta.VMLayout
	Generation     uint64 `json:",omitempty"` // as in meta.VMIdentity
	HostName       string // for cloud-init, if there is no seed
	Recorded       string `json:",omitempty"` // the CPUModel of its record, if it is emulated without some options of that

	Kernel   *Kernel   `json:"-"`
	Seed     io.Reader `json:"-"` // one that was made for this run. The hypervisor reads it after the kernel
	Arriving bool      `json:"-"` // it waits for the memory of a running VM, and touches no disk before
	PostCopy bool      `json:"-"` // with Arriving: memory still arrives while the guest runs
}

// Disk is a disk of a process.
type Disk struct {
	Export   string // the name of the NBD export; empty: Spec.Seed
	ReadOnly bool   // it is the seed, which stays while the process runs
	Serial   string
	Number   int  // among the disks
	Slot     int  // on the PCI bus
	CD       bool `json:",omitempty"` // it is the seed, in a drive of its own
	Shift    int  `json:",omitempty"` // from Number to its place among the names that the guest has given
}

// Net is a network card of a process. Each frame is a datagram. Those that the host does not take are
// lost, as on any network, so the guest never waits for the host.
type Net struct {
	Socket string `json:"-"` // path at which the hypervisor receives; empty: the card has no cable
	Host   string `json:"-"` // path at which the host does, while the VM's disks are here
	MAC    string
	MTU    int // bytes
	Number int // among the cards
	Slot   int // on the PCI bus
}

// Kernel is a kernel that a guest boots instead of its first disk. The hypervisor reads both parts
// before Start returns.
type Kernel struct {
	Image, Initrd io.Reader // Initrd may be nil
	Arguments     string
}

// Hardware returns the parts of CPUModel.
func (s Spec) Hardware() Hardware { return HardwareOf(s.CPUModel) }

// At returns the process as a host starts it. A guest that arrives keeps its hardware.
func (s Spec) At(host Accel) Spec {
	if model := host.BootsAs(s.CPUModel); model != s.CPUModel && !s.Arriving {
		s.CPUModel, s.Recorded = model, s.CPUModel
	} else if host.Name == KVM {
		s.Recorded = "" // its next start here gives it all
	}
	return s
}

// WithSeed returns the process with a seed of its own instead of the stored one.
func (s Spec) WithSeed(content io.Reader) Spec {
	s.Disks = slices.DeleteFunc(slices.Clone(s.Disks), func(d Disk) bool { return d.ReadOnly })
	s.Seed, s.HostName = content, ""
	return s.WithDisk(Disk{ReadOnly: true})
}

// Cabled returns the process with the sockets of the given cards. Its other cards have no cable.
func (s Spec) Cabled(cards []Net) Spec {
	s.Nets = slices.Clone(s.Nets)
	for i, n := range s.Nets {
		if at := slices.IndexFunc(cards, func(c Net) bool { return c.MAC == n.MAC }); at >= 0 {
			s.Nets[i].Socket, s.Nets[i].Host = cards[at].Socket, cards[at].Host
		}
	}
	return s
}

// Equipped reports whether a model has a screen, a CD drive, a port for an agent and room for more processors
// and memory, and takes meta.VMSettings. The first two models do not.
func Equipped(model string) bool { return model != CPUModel && model != PlainModel }

// Slots on the PCI bus. Guests name a card after its slot, so those of Equipped models do not follow the disks.
const (
	firstSlot     = 3
	firstCardSlot = 18
)

// freeSlot returns the first free slot from one on, going round; 0 if all are taken.
func (s Spec) freeSlot(from int) int {
	for i := range MaxCards {
		slot := firstSlot + (from-firstSlot+i)%MaxCards
		if !slices.ContainsFunc(s.Disks, func(d Disk) bool { return d.Slot == slot }) && !slices.ContainsFunc(s.Nets, func(n Net) bool { return n.Slot == slot }) {
			return slot
		}
	}
	return 0
}

// WithDisk adds a disk at the first free place, if there is one.
func (s Spec) WithDisk(d Disk) Spec {
	for d.Number = 0; slices.ContainsFunc(s.Disks, func(o Disk) bool { return o.Number == d.Number }); {
		d.Number++
	}
	d.CD, d.Shift = d.ReadOnly && s.SeedCD, s.freeName()-d.Number
	d.Slot = s.freeSlot(firstSlot)
	if d.Slot >= firstCardSlot && Equipped(s.CPUModel) { // further disks begin at the far end, and leave the cards their places
		for slot := firstCardSlot; slot < firstSlot+MaxCards; slot++ {
			if s.freeSlot(slot) == slot {
				d.Slot = slot
			}
		}
	}
	if d.Slot != 0 {
		s.Disks = append(slices.Clip(s.Disks), d)
	}
	return s
}

// InOrder returns a process that has not started with its disks on the bus in the order in which they were added.
func (s Spec) InOrder() Spec {
	slots := make([]int, len(s.Disks))
	for i, d := range s.Disks {
		slots[i] = d.Slot
	}
	slices.Sort(slots)
	s.Disks = slices.Clone(s.Disks)
	for i := range s.Disks {
		s.Disks[i].Slot = slots[i]
	}
	return s
}

// WithNet adds a card at the place of its number, or at the next free one, if there is one.
func (s Spec) WithNet(n Net) Spec {
	for slices.ContainsFunc(s.Nets, func(o Net) bool { return o.Number == n.Number }) {
		n.Number++
	}
	from := firstSlot
	if Equipped(s.CPUModel) {
		from = firstCardSlot + n.Number
	}
	if n.Slot = s.freeSlot(from); n.Slot != 0 {
		s.Nets = append(slices.Clip(s.Nets), n)
	}
	return s
}

// NumberCards gives each card a number. networks has the network of each card, and before that of each number
// so far (meta.VMSettings.Cards). Cards keep their numbers, and new ones fill the gaps.
func NumberCards(before, networks []string) (numbers []int, after []string) {
	after, before = make([]string, max(len(before), len(networks))), slices.Clone(before)
	for _, network := range networks {
		n := slices.Index(before, network)
		if numbers = append(numbers, n); n >= 0 {
			before[n], after[n] = "", network
		}
	}
	for i, network := range networks {
		if numbers[i] < 0 {
			numbers[i] = slices.Index(after, "")
			after[numbers[i]] = network
		}
	}
	return numbers, after
}
