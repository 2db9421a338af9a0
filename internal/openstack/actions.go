package openstack

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api"
)

// actor carries out an action with its arguments.
type actor func(c *call, s *instance, arguments json.RawMessage) (any, error)

// actors has the actions of servers.
var actors = map[string]actor{
	"os-start": powerOn, "os-stop": powerOff, "reboot": reboot, "rebuild": rebuild, "resize": resize, "confirmResize": confirmResize, "revertResize": revertResize,
	"createImage": createServerImage, "lock": lock(true), "unlock": lock(false), "addSecurityGroup": regroup(true), "removeSecurityGroup": regroup(false),
	"os-getConsoleOutput": consoleOutput, "os-getVNCConsole": oldConsole("novnc"), "os-getSerialConsole": oldConsole("serial"),
	"os-migrateLive": migrateLive, "migrate": migrateCold, "evacuate": evacuate, "os-resetState": resetState,
	"pause": rest("pause", pausing, "", []string{active}, (*call).pauseMachine), "unpause": rest("unpause", unpausing, "", []string{paused}, (*call).startMachine),
	"suspend": rest("suspend", suspending, suspended, []string{active}, (*call).pauseMachine), "resume": rest("resume", resuming, "", []string{suspended}, (*call).startMachine),
	"shelve": shelve, "unshelve": unshelve,
	"forceDelete": func(c *call, s *instance, _ json.RawMessage) (any, error) { return deleteServer(c, s) },
}

// whileLocked are the actions that a lock does not stop.
var whileLocked = []string{"lock", "unlock", "os-getConsoleOutput", "os-getVNCConsole", "os-getSerialConsole", "createImage"}

// readAction returns the only member of a body.
func (c *call) readAction() (name string, arguments json.RawMessage, err error) {
	body, err := c.body()
	if names := slices.Collect(maps.Keys(body)); len(names) == 1 {
		return names[0], body[names[0]], nil
	}
	return "", nil, cmp.Or(err, bad("The body must name one action."))
}

func act(c *call, s *instance) (any, error) {
	name, arguments, err := c.readAction()
	switch {
	case err != nil:
	case actors[name] == nil:
		err = fail(http.StatusNotImplemented, "scstore does not have the action %.40q.", name)
	case slices.Contains(whileLocked, name):
		err = c.changes(s.Project)
	default:
		err = c.unlocked(s)
	}
	if err == nil && s.vm == nil && !slices.Contains([]string{"forceDelete", "os-resetState", "rebuild", "lock", "unlock"}, name) {
		err = conflict("Instance %s is not ready: it has no machine.", s.ID)
	}
	if err != nil {
		return nil, err
	}
	return actors[name](c, s, arguments)
}

func (c *call) startMachine(s *instance) error {
	_, err := insist(c, func() (api.VM, error) { return c.Service.StartVM(c.ctx, s.Machine) })
	return err
}

// shutdownTime is how long a guest has to shut down, unless its image says otherwise.
const shutdownTime = time.Minute

func (c *call) patience(s *instance) time.Duration {
	i, _ := c.images.lookup(s.Image)
	if seconds, err := strconv.Atoi(i.Metadata["os_shutdown_timeout"]); err == nil {
		return time.Duration(min(seconds, 3600)) * time.Second
	}
	return shutdownTime
}

// stopMachine asks the guest to shut down, and cuts the power after a while.
func (c *call) stopMachine(s *instance, patience time.Duration) error {
	if patience > 0 {
		waiting, cancel := c.within(patience)
		defer cancel()
		if _, err := c.Service.StopVM(waiting.ctx, s.Machine, false); err == nil {
			return nil
		}
	}
	_, err := insist(c, func() (api.VM, error) { return c.Service.StopVM(c.ctx, s.Machine, true) })
	return err
}

func powerOn(c *call, s *instance, _ json.RawMessage) (any, error) {
	return c.start(s, task{name: "start", state: poweringOn, from: []string{shutOff, failed, suspended}, work: (*call).startMachine})
}

func powerOff(c *call, s *instance, _ json.RawMessage) (any, error) {
	return c.start(s, task{name: "stop", state: poweringOff, from: []string{active, failed, paused, suspended}, work: (*call).shutDown})
}

// rebootShown is how long a reboot is shown at least: some clients wait until they have seen it.
const rebootShown = 2 * time.Second

func reboot(c *call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Type string `json:"type"`
	}
	err := decode(arguments, &req)
	t, patience := task{name: "reboot", state: rebooting, from: []string{active}}, c.patience(s)
	if req.Type == "HARD" || req.Type == "hard" {
		t.state, t.from, patience = resetting, []string{active, shutOff, failed, paused, suspended}, 0
	} else if err != nil || req.Type != "SOFT" && req.Type != "soft" {
		return nil, cmp.Or(err, bad("The type of a reboot is SOFT or HARD."))
	}
	t.work = func(c *call, s *instance) error {
		until := time.Now().Add(rebootShown)
		defer func() { c.sleep(time.Until(until)) }()
		if err := c.stopMachine(s, patience); err != nil {
			return err
		}
		return c.startMachine(s)
	}
	return c.start(s, t)
}

// rebuild gives a server a new first disk and a new machine. Its ports and volumes stay.
func rebuild(c *call, s *instance, arguments json.RawMessage) (any, error) {
	var req guestRequest
	u, _ := c.userData.lookup(s.ID)
	next := s.server
	err := decode(arguments, &req)
	d := disk{Source: "image", ID: path.Base(req.Image)}
	if err == nil {
		err = req.apply(c, &next, &u)
	}
	if err == nil {
		err = inBody(c.checkDisk(&d, true, s.Flavor))
	}
	if err != nil {
		return nil, err
	} else if s.Image == "" || s.Place == "" {
		return nil, bad("Only a server that this API has made from an image can be rebuilt.")
	} else if err := c.unrestricted(s); err != nil {
		return nil, err
	}
	t := task{name: "rebuild", state: rebuilding, from: []string{active, shutOff, failed}, work: func(c *call, s *instance) error { return c.rebuild(s, d, u) }}
	t.change = func(r *server) {
		_ = req.serverChange.apply(r) // it was checked
		r.Image, r.Metadata, r.KeyName = d.ID, next.Metadata, next.KeyName
	}
	s, j, err := c.begin(s, t)
	if err != nil {
		return nil, err
	}
	body := c.describeServer(s, false)
	body.Password = req.Password
	c.launch(j, s, t)
	return object{"server": body}, nil
}

func (c *call) rebuild(s *instance, d disk, u userData) error {
	site, host := s.place()
	wasOff, volumes := s.vm != nil && s.vm.State == api.VMStopped, s.volumes()
	err := c.tell(s, u)
	if err == nil {
		err = c.save(s, func(r *server) { r.Place = site + "/" + host })
	}
	if err == nil && s.vm != nil {
		err = c.stopMachine(s, c.patience(s))
	}
	if err == nil {
		err = c.takeApart(s)
	}
	if err == nil {
		err = c.save(s, func(r *server) { r.VM = "" })
		if err == nil {
			err = c.dropDisk(s, s.Boot)
		}
	}
	var name string
	if err == nil {
		name, err = c.buildDisk(s, d, true)
	}
	if err == nil {
		err = c.assemble(s, append([]string{name}, convert(volumes, func(a attachment) string { return c.pathOf(a.Volume) })...), d.origin.hardware, u)
	}
	if err != nil || wasOff {
		return err
	}
	return c.startMachine(s)
}

// refit gives a machine the size of its flavor, between a stop and a start.
func (c *call) refit(s *instance) error {
	err := c.stopMachine(s, c.patience(s))
	if err == nil {
		_, err = c.changeMachine(s, api.ChangeVM{CPUs: s.Flavor.CPUs, MemoryBytes: s.Flavor.MemoryMiB * mib})
	}
	if err != nil && s.Before != nil {
		was := *s.Before
		err = errors.Join(err, c.save(s, func(r *server) { r.Flavor, r.Before = was, nil }))
	}
	if runs(s.vm) {
		err = errors.Join(err, c.startMachine(s))
	}
	return err
}

func resize(c *call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Flavor     any    `json:"flavorRef"`
		DiskConfig string `json:"OS-DCF:diskConfig"`
	}
	err := decode(arguments, &req)
	f, unknown := getFlavor(c, path.Base(fmt.Sprint(req.Flavor)))
	switch err = cmp.Or(err, inBody(unknown)); {
	case err != nil:
		return nil, err
	case f.ID == s.Flavor.ID:
		return nil, bad("When resizing, instances must change flavor.")
	case s.Image != "" && f.DiskGiB > 0 && f.DiskGiB*gib < s.vm.Disks[0].SizeBytes:
		return nil, bad("The flavor's disk is smaller than the server's, which cannot shrink.")
	}
	return c.start(s, task{name: "resize", state: resizing, from: idle, work: (*call).refit, change: func(r *server) { r.Flavor, r.Before = f, &s.Flavor }})
}

// confirmResize also lets the disk grow, which could not be taken back.
func confirmResize(c *call, s *instance, _ json.RawMessage) (any, error) {
	c.status = http.StatusNoContent
	return nil, c.await(s, task{name: "confirmResize", state: changing, from: []string{verifyResize}, work: func(c *call, s *instance) (err error) {
		if d := s.vm.Disks[0]; s.Image != "" && s.Flavor.DiskGiB*gib > d.SizeBytes {
			_, err = c.grow(d.Volume, s.Flavor.DiskGiB)
		}
		if err == nil && s.Image != "" {
			err = c.place(s.vm.Disks[0].Volume, s.Flavor.Metadata)
		}
		if err != nil {
			return err
		}
		return c.save(s, func(r *server) { r.Before = nil })
	}})
}

func revertResize(c *call, s *instance, _ json.RawMessage) (any, error) {
	t := task{name: "revertResize", state: reverting, from: []string{verifyResize}, work: (*call).refit, change: func(r *server) { r.Flavor, r.Before = *r.Before, nil }}
	if a, _ := find(s.Actions, func(a action) bool { return a.Name == "resize" || a.Name == coldMigration }); a.Name == coldMigration {
		t.to, t.move, t.work = a.From, &api.Migrate{Cold: true}, nil
	}
	return c.start(s, t)
}

// regroup puts all ports of a server into a security group, or takes them out.
func regroup(in bool) actor {
	return func(c *call, s *instance, arguments json.RawMessage) (any, error) {
		var req named
		err := decode(arguments, &req)
		g, unknown := c.groupNamed(s.Project, req.Name)
		if err = cmp.Or(err, unknown); err == nil && len(s.cards) == 0 {
			err = bad("The server has no port.")
		}
		for i := 0; i < len(s.cards) && err == nil; i++ {
			err = c.changePort(s.cards[i].port, func(p *port) error {
				ids := where(p.Groups, func(id string) bool { return id != g.ID })
				if in {
					ids = append(ids, g.ID)
				}
				return portRequest{Groups: &ids}.apply(c, p)
			})
		}
		return nil, err
	}
}

// resetState forgets a task and a fault. It cannot make up a state.
func resetState(c *call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		State string `json:"state"`
	}
	switch err := decode(arguments, &req); {
	case !c.isAdmin():
		return nil, fail(http.StatusForbidden, "This needs an admin of the cluster.")
	case err != nil || req.State != "active":
		return nil, cmp.Or(err, bad("A server has the state of its machine. Only active is known: it clears a task and a fault."))
	}
	return nothing(c.servers.update(c, s.server, func(r *server) error {
		if r.Deleter, r.DeleteJob, r.Fault = "", "", ""; r.Task != "" {
			r.end(r.Actions[0], now(), fmt.Errorf("an admin has reset the state: %w", scstore.ErrClosed), false)
		}
		return nil
	}))
}

type actionBody struct {
	Name    string       `json:"action"`
	Request string       `json:"request_id"`
	User    string       `json:"user_id"`
	Project string       `json:"project_id"`
	Server  string       `json:"instance_uuid"`
	Start   string       `json:"start_time"`
	Updated *string      `json:"updated_at,omitempty"`
	Message *string      `json:"message"`
	Events  *[]eventBody `json:"events,omitempty"`
}

type eventBody struct {
	Name   string  `json:"event"`
	Start  string  `json:"start_time"`
	End    *string `json:"finish_time"`
	Result *string `json:"result"`
	HostID *string `json:"hostId,omitempty"`
}

func (c *call) describeAction(s *instance, a action) actionBody {
	return actionBody{a.Name, a.Request, a.User, c.ownerID(s.Project), s.ID, micro(a.Start), since(c, 58, micro(cmp.Or(a.End, a.Start))), orNull(cmp.Or(a.Error, a.Note)), nil}
}

func listActions(c *call, s *instance) (any, error) {
	changed, err := c.changedFilter()
	if err == nil {
		err = c.only(slices.Concat(paging, byChange)...)
	}
	if err != nil {
		return nil, err
	}
	list, next, err := page(c, where(s.Actions, func(a action) bool { return changed(cmp.Or(a.End, a.Start)) }), func(a action) string { return a.Request })
	return c.listed("instanceActions", convert(list, func(a action) actionBody { return c.describeAction(s, a) }), next), err
}

func showAction(c *call, s *instance) (any, error) {
	a, found := find(s.Actions, func(a action) bool { return a.Request == c.r.PathValue("request") })
	if !found {
		return nil, missing("Action", c.r.PathValue("request"))
	}
	body, e := c.describeAction(s, a), eventBody{Name: "compute_" + a.Name, Start: micro(a.Start), HostID: since(c, 62, hostID(c.ownerID(s.Project), a.From))}
	if !a.End.IsZero() {
		e.End, e.Result = new(micro(a.End)), new(map[bool]string{true: "Success", false: "Error"}[a.Error == ""])
	}
	if body.Events = &[]eventBody{e}; a.Note != "" {
		e.Name = a.Note
		*body.Events = append(*body.Events, e)
	}
	return object{"instanceAction": body}, nil
}
