package compute

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
)

// server is the record of a VM.
type server struct {
	cloud.Head
	User    string `json:",omitempty"` // id of who made it
	Machine string `json:",omitempty"` // its name in scstore
	VM      string `json:",omitempty"` // its id there; empty while it is built
	Boot    string `json:",omitempty"` // id of its first disk
	Place   string `json:",omitempty"` // SITE/HOST at which it is built
	Zone    string `json:",omitempty"` // the site that its request named

	Flavor      flavor
	Before      *flavor      `json:",omitempty"` // until a resize is confirmed
	Image       string       `json:",omitempty"` // empty: Boot is a volume like any other
	Ephemeral   []string     `json:",omitempty"` // volumes that end with it
	KeyName     string       `json:",omitempty"`
	Family      string       `json:",omitempty"`
	Reservation string       `json:",omitempty"`
	Index       int          `json:",omitempty"` // in its reservation
	AccessIPv4  string       `json:",omitempty"`
	AccessIPv6  string       `json:",omitempty"`
	DiskConfig  string       `json:",omitempty"`
	Rest        string       `json:",omitempty"` // its status while its VM is paused or stopped: see resting
	Locked      bool         `json:",omitempty"`
	LockedBy    scstore.Rank `json:",omitempty"`

	Task      string   `json:",omitempty"` // what is being done, as Nova names it
	TaskHost  string   `json:",omitempty"` // that does it
	Deleter   string   `json:",omitempty"` // the host that deletes it once the task has ended
	DeleteJob string   `json:",omitempty"` // the job that does so; release 0.2 had none
	Dropped   bool     `json:",omitempty"` // it is deleted for clients, and its VM waits for a host that does not answer
	Fault     string   `json:",omitempty"` // why it is in the state ERROR
	Actions   []action `json:",omitempty"` // the latest, the newest first
}

// serverTable has the records.
var serverTable = &cloud.Table[server]{Kind: "Instance"}

// userData is what a server's guest is told, for a rebuild. It has the server's id.
type userData struct {
	cloud.Head
	Data []byte `json:",omitempty"`
	Key  string `json:",omitempty"`
	X509 bool   `json:",omitempty"` // Key is a certificate

	files []api.GuestFile // of the request's personality; as in Nova, a rebuild needs them again
}

// userDataTable has the records.
var userDataTable = &cloud.Table[userData]{Kind: "User data"}

// instance is a server with what the cluster says about it.
type instance struct {
	server
	vm     *api.VM // nil if it has no VM yet
	silent bool    // its host does not answer
	cards  []attachedPort
	groups []network.SecurityGroup // of these, by id
	ended  *cloud.Ending           // of a task that its stored record still has; server is without that task
}

// attachedPort is a port of a server.
type attachedPort struct {
	network.Port
	network, mac, public string
	place                int // among the cards of its VM
}

// fleet is the servers of all projects (I1) at one moment.
type fleet struct {
	list    []*instance // the newest first
	byID    map[string]*instance
	dropped []*instance // these are in neither
	answers answers
}

// serversByMachine returns a function that finds the record of a VM, or what stands for it.
func serversByMachine(c *cloud.Call) func(*api.VM) server {
	records, at := serverTable.All(c), map[string]int{}
	for i := range records {
		at[cmp.Or(records[i].VM, records[i].Boot)] = i
	}
	deleted := map[string]server{}
	for _, s := range deletedTable.All(c) {
		deleted[s.VM] = s
	}
	return func(vm *api.VM) server {
		for _, key := range []string{vm.ID, cloud.IDOf(vm.Disks[0].ID)} {
			if i, found := at[key]; found {
				return records[i]
			}
		}
		s := server{Head: c.HeadOf(cloud.DerivedID("server", vm.ID), vm.Name, vm.CreatedAt), Machine: vm.Name, VM: vm.ID, Boot: cloud.IDOf(vm.Disks[0].ID)}
		s.Description, s.Tags = vm.Description, vm.Tags
		if before, was := deleted[vm.ID]; was {
			return asBefore(s, before)
		}
		return s
	}
}

// vanished reports whether the VM of a record was removed through another API.
func vanished(c *cloud.Call, s *server) (is bool) {
	c.Namespace(func(state *meta.State) {
		name, _ := state.VMName(s.Machine)
		is = s.VM != "" && name.ID.String() != s.VM && s.Task == "" && s.Deleter == ""
	})
	return is
}

var fleetCache cloud.Local[cloud.Cached[*fleet]]

// currentFleet returns the servers. It has none after an error.
func currentFleet(c *cloud.Call) (*fleet, error) {
	f, err := fleetCache.Of(c).Get(c, func(ctx context.Context) (*fleet, error) {
		ended := endedTasks(ctx, c) // first, so that the VMs are as these jobs left them
		vms, err := c.AllVMs()
		hosts, unknown := c.AllHosts()
		f, recordOf, images := &fleet{byID: map[string]*instance{}}, serversByMachine(c), image.ByBase(c)
		for i := range vms {
			s := &instance{server: recordOf(&vms[i]), vm: &vms[i]}
			s.follow(ended)
			s.Flavor, s.silent = s.Flavor.fitting(s.vm), !slices.ContainsFunc(hosts, func(h api.Peer) bool { return cloud.PlaceOf(h) == s.vm.Host && h.Figures != nil })
			if f.byID[s.ID] = s; s.Place == "" && s.vm.Disks[0].Made {
				s.Image = images(s.vm.Disks[0].ID)
			}
		}
		for _, r := range serverTable.All(c) {
			if s := (&instance{server: r}); f.byID[s.ID] == nil && !vanished(c, s.follow(ended)) {
				f.byID[s.ID] = s
			}
		}
		for _, s := range f.byID {
			f.list = append(f.list, s)
		}
		slices.SortFunc(f.list, cloud.NewestFirst)
		if err := cmp.Or(err, unknown); err != nil {
			return f, err
		}
		err = addCards(c, f)
		f.hideDropped()
		return f, err
	})
	if err != nil {
		return &fleet{}, err
	}
	return f, nil
}

// follow ends the server's task if its job has ended, and returns the server.
func (s *instance) follow(ended map[string]*cloud.Ending) *server {
	if e := ended[s.ID]; e != nil && s.Task != "" {
		s.ended = e
		s.settle(e)
	}
	return &s.server
}

func (f *fleet) hideDropped() {
	f.dropped = seq.Where(f.list, func(s *instance) bool { return s.Dropped })
	f.list = slices.DeleteFunc(f.list, func(s *instance) bool { return s.Dropped })
	for _, s := range f.dropped {
		delete(f.byID, s.ID)
	}
}

// stranded reports whether its VM is at a host that does not answer.
func (s *instance) stranded() bool { return s.vm != nil && s.silent && s.vm.Host != "" }

func addCards(c *cloud.Call, f *fleet) error {
	lans, err := network.AllNetworks(c)
	for _, l := range lans {
		for _, p := range seq.Where(l.Ports, func(p network.Port) bool { return f.byID[p.Server] != nil }) {
			s, k := f.byID[p.Server], attachedPort{Port: p, network: l.Name, mac: l.SubnetAt(p.Address).MAC(p)}
			if s.vm != nil {
				k.place = slices.IndexFunc(s.vm.Nets, func(n api.VMNet) bool {
					return n.Address == p.Address.String() && n.Network == l.SubnetAt(p.Address).Native.Name
				})
				if k.place >= 0 {
					k.public = s.vm.Nets[k.place].Public
				}
			}
			s.cards = append(s.cards, k)
		}
	}
	groups := map[string]network.SecurityGroup{}
	for _, g := range network.AllGroups(c) {
		groups[g.ID] = g
	}
	for _, s := range f.list {
		var ids []string
		slices.SortStableFunc(s.cards, func(a, b attachedPort) int { return cmp.Compare(a.place, b.place) })
		for _, k := range s.cards {
			ids = append(ids, k.Groups...)
		}
		s.groups = seq.Map(slices.Compact(slices.Sorted(slices.Values(ids))), func(id string) network.SecurityGroup { return groups[id] })
	}
	return err
}

func getServer(c *cloud.Call, id string) (*instance, error) {
	f, err := currentFleet(c)
	if s := f.byID[id]; s != nil && c.Sees(s.Project) {
		return s, nil
	}
	return &instance{}, cmp.Or(err, cloud.Missing("Instance", id))
}

func serverRecord(c *cloud.Call, id string) (server, error) {
	s, err := getServer(c, id)
	if err == nil && c.Request.Method != "GET" {
		err = unlocked(c, s)
	}
	return s.server, err
}

func runs(vm *api.VM) bool { return vm != nil && vm.State != api.VMStopped && vm.State != api.VMFailed }

// The tasks.
const (
	spawning     = "spawning"
	rebuilding   = "rebuilding"
	rebooting    = "rebooting"
	resetting    = "rebooting_hard"
	migrating    = "migrating"
	resizing     = "resize_migrating"
	reverting    = "resize_reverting"
	poweringOn   = "powering-on"
	poweringOff  = "powering-off"
	pausing      = "pausing"
	unpausing    = "unpausing"
	suspending   = "suspending"
	resuming     = "resuming"
	shelving     = "shelving"
	unshelving   = "unshelving"
	snapshotting = "image_uploading"
	changing     = "updating" // its devices, while the request waits
)

// The statuses.
const (
	active       = "ACTIVE"
	shutOff      = "SHUTOFF"
	failed       = "ERROR"
	verifyResize = "VERIFY_RESIZE"
	unknown      = "UNKNOWN"
	paused       = "PAUSED"
	suspended    = "SUSPENDED"
	shelved      = "SHELVED_OFFLOADED"
)

var statusDuring = map[string]string{
	spawning: "BUILD", rebuilding: "REBUILD", rebooting: "REBOOT", resetting: "HARD_REBOOT", migrating: "MIGRATING", resizing: "RESIZE", reverting: "REVERT_RESIZE",
	poweringOn: shutOff, poweringOff: active, pausing: active, unpausing: paused, suspending: active, resuming: suspended, shelving: active, unshelving: shelved,
}

var statusOf = map[api.VMState]string{
	api.VMStopped: shutOff, api.VMFailed: failed, api.VMPaused: paused, api.VMAsleep: suspended, api.VMMoving: "MIGRATING",
}

func (s *instance) status() string {
	switch {
	case statusDuring[s.Task] != "":
		return statusDuring[s.Task]
	case s.vm == nil && s.Deleter != "":
		return shutOff // ERROR would end a client's wait for the deletion
	case s.Fault != "" && !runs(s.vm):
		return failed
	case s.vm == nil, s.silent && s.vm.State != api.VMMoving && s.vm.Host != "":
		return unknown
	case s.Before != nil:
		return verifyResize
	}
	return cmp.Or(s.resting(), statusOf[s.vm.State], active)
}

func (s *instance) vmState() string {
	states := map[string]string{"BUILD": "building", shutOff: "stopped", failed: "error", verifyResize: "resized", paused: "paused", suspended: "suspended", shelved: "shelved_offloaded"}
	return cmp.Or(states[s.status()], "active")
}

// place returns where it is now.
func (s *instance) place() (site, host string) {
	place := s.Place
	if s.vm != nil {
		place = s.vm.Host
	}
	site, host, _ = strings.Cut(place, "/")
	return site, host
}

// volumes returns the disks that are volumes like any other, with their names in a guest.
func (s *instance) volumes() (list []attachment) {
	if s.vm == nil {
		return nil
	}
	for _, d := range s.vm.Disks {
		if id := cloud.IDOf(d.ID); !d.Made && (id != s.Boot || s.Image == "") {
			list = append(list, attachment{id, id, s.ID, d.Device})
		}
	}
	return list
}

// action is something that was done with a server.
type action struct {
	Name, Request, User string
	Start               time.Time
	End                 time.Time `json:",omitzero"`
	Error               string    `json:",omitempty"`
	Note                string    `json:",omitempty"` // such as what was lost
	From, To            string    `json:",omitempty"` // hosts
	Job                 string    `json:",omitempty"` // its id; release 0.2 had no jobs for actions
}
