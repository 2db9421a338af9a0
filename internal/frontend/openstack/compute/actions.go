package compute

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
)

// serverAction carries out an action with its arguments.
type serverAction func(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error)

// serverActions has the actions of servers.
var serverActions = map[string]serverAction{
	"os-start": powerOn, "os-stop": powerOff, "reboot": reboot, "rebuild": rebuild, "resize": resize, "confirmResize": confirmResize, "revertResize": revertResize,
	"createImage": createServerImage, "lock": setLock(true), "unlock": setLock(false), "addSecurityGroup": regroup(true), "removeSecurityGroup": regroup(false),
	"os-getConsoleOutput": consoleOutput, "os-getVNCConsole": oldConsole("novnc"), "os-getSerialConsole": oldConsole("serial"),
	"os-migrateLive": migrateLive, "migrate": migrateCold, "evacuate": evacuate, "os-resetState": resetState,
	"pause": pauseAction("pause", pausing, "", []string{active}, pauseMachine), "unpause": pauseAction("unpause", unpausing, "", []string{paused}, startMachine),
	"suspend": pauseAction("suspend", suspending, suspended, []string{active}, pauseMachine), "resume": pauseAction("resume", resuming, "", []string{suspended}, startMachine),
	"shelve": shelve, "unshelve": unshelve,
	"forceDelete": func(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) { return deleteServer(c, s) },
}

// whileLocked are the actions that a lock does not stop.
var whileLocked = []string{"lock", "unlock", "os-getConsoleOutput", "os-getVNCConsole", "os-getSerialConsole", "createImage"}

func act(c *cloud.Call, s *instance) (any, error) {
	name, arguments, err := c.ReadAction()
	switch {
	case err != nil:
	case serverActions[name] == nil:
		err = cloud.Fail(http.StatusNotImplemented, "scstore does not have the action %.40q.", name)
	case slices.Contains(whileLocked, name):
		err = c.Changes(s.Project)
	default:
		err = unlocked(c, s)
	}
	if err == nil && s.vm == nil && !slices.Contains([]string{"forceDelete", "os-resetState", "rebuild", "lock", "unlock"}, name) {
		err = cloud.Conflict("Instance %s is not ready: it has no VM.", s.ID)
	}
	if err != nil {
		return nil, err
	}
	return serverActions[name](c, s, arguments)
}

func startMachine(c *cloud.Call, s *instance) error {
	_, err := cloud.Insist(c, func() (api.VM, error) { return c.Service.StartVM(c.Ctx, s.Machine) })
	return err
}

// shutdownTime is how long a guest has to shut down, unless its image says otherwise.
const shutdownTime = time.Minute

func patience(c *cloud.Call, s *instance) time.Duration {
	i, _ := image.Table.Lookup(c, s.Image)
	if seconds, err := strconv.Atoi(i.Metadata["os_shutdown_timeout"]); err == nil {
		return time.Duration(min(seconds, 3600)) * time.Second
	}
	return shutdownTime
}

// stopMachine asks the guest to shut down, and cuts the power after a while.
func stopMachine(c *cloud.Call, s *instance, patience time.Duration) error {
	if patience > 0 {
		waiting, cancel := c.Within(patience)
		defer cancel()
		if _, err := c.Service.StopVM(waiting.Ctx, s.Machine, false); err == nil {
			return nil
		}
	}
	_, err := cloud.Insist(c, func() (api.VM, error) { return c.Service.StopVM(c.Ctx, s.Machine, true) })
	return err
}

func powerOn(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
	return startTask(c, s, task{name: "start", state: poweringOn, from: []string{shutOff, failed, suspended}, work: startMachine})
}

func powerOff(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
	return startTask(c, s, task{name: "stop", state: poweringOff, from: []string{active, failed, paused, suspended}, work: shutDown})
}

// rebootShown is how long a reboot is shown at least: some clients wait until they have seen it.
const rebootShown = 2 * time.Second

func reboot(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Type string `json:"type"`
	}
	err := cloud.Decode(arguments, &req)
	t, patience := task{name: "reboot", state: rebooting, from: []string{active}}, patience(c, s)
	if req.Type == "HARD" || req.Type == "hard" {
		t.state, t.from, patience = resetting, []string{active, shutOff, failed, paused, suspended}, 0
	} else if err != nil || req.Type != "SOFT" && req.Type != "soft" {
		return nil, cmp.Or(err, cloud.Bad("The type of a reboot is SOFT or HARD."))
	}
	t.work = func(c *cloud.Call, s *instance) error {
		until := time.Now().Add(rebootShown)
		defer func() { c.Sleep(time.Until(until)) }()
		if err := stopMachine(c, s, patience); err != nil {
			return err
		}
		return startMachine(c, s)
	}
	return startTask(c, s, t)
}

// rebuild gives a server a new first disk and a new VM. Its ports and volumes stay.
func rebuild(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	var req guestRequest
	u, _ := userDataTable.Lookup(c, s.ID)
	next := s.server
	err := cloud.Decode(arguments, &req)
	d := blockDevice{Source: "image", ID: path.Base(req.Image)}
	if err == nil {
		err = req.apply(c, &next, &u)
	}
	if err == nil {
		err = cloud.InBody(checkDisk(c, &d, true, s.Flavor))
	}
	if err != nil {
		return nil, err
	} else if s.Image == "" || s.Place == "" {
		return nil, cloud.Bad("Only a server that this API has made from an image can be rebuilt.")
	} else if err := unrestricted(c, s); err != nil {
		return nil, err
	}
	t := task{name: "rebuild", state: rebuilding, from: []string{active, shutOff, failed}, work: func(c *cloud.Call, s *instance) error { return rebuildMachine(c, s, d, u) }}
	t.change = func(r *server) {
		_ = req.serverChange.apply(r) // it was checked
		r.Image, r.Metadata, r.KeyName = d.ID, next.Metadata, next.KeyName
	}
	s, j, err := beginTask(c, s, t)
	if err != nil {
		return nil, err
	}
	body := describeServer(c, s, false)
	body.Password = req.Password
	launchTask(c, j, s, t)
	return cloud.Object{"server": body}, nil
}

func rebuildMachine(c *cloud.Call, s *instance, d blockDevice, u userData) error {
	site, host := s.place()
	wasOff, volumes := s.vm != nil && s.vm.State == api.VMStopped, s.volumes()
	err := keepUserData(c, s, u)
	if err == nil {
		err = saveServer(c, s, func(r *server) { r.Place = site + "/" + host })
	}
	if err == nil && s.vm != nil {
		err = stopMachine(c, s, patience(c, s))
	}
	if err == nil {
		err = takeApart(c, s)
	}
	if err == nil {
		err = saveServer(c, s, func(r *server) { r.VM = "" })
		if err == nil {
			err = dropDisk(c, s, s.Boot)
		}
	}
	var name string
	if err == nil {
		name, err = buildDisk(c, s, d, true)
	}
	if err == nil {
		err = assemble(c, s, append([]string{name}, seq.Map(volumes, func(a attachment) string { return c.PathOf(a.Volume) })...), d.origin.Hardware, u)
	}
	if err != nil || wasOff {
		return err
	}
	return startMachine(c, s)
}

// refit gives a VM the size of its flavor, between a stop and a start.
func refit(c *cloud.Call, s *instance) error {
	err := stopMachine(c, s, patience(c, s))
	if err == nil {
		_, err = changeMachine(c, s, api.ChangeVM{CPUs: s.Flavor.CPUs, MemoryBytes: s.Flavor.MemoryMiB * cloud.MiB})
	}
	if err != nil && s.Before != nil {
		was := *s.Before
		err = errors.Join(err, saveServer(c, s, func(r *server) { r.Flavor, r.Before = was, nil }))
	}
	if runs(s.vm) {
		err = errors.Join(err, startMachine(c, s))
	}
	return err
}

func resize(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Flavor     any    `json:"flavorRef"`
		DiskConfig string `json:"OS-DCF:diskConfig"`
	}
	err := cloud.Decode(arguments, &req)
	f, unknown := getFlavor(c, path.Base(fmt.Sprint(req.Flavor)))
	switch err = cmp.Or(err, cloud.InBody(unknown)); {
	case err != nil:
		return nil, err
	case f.ID == s.Flavor.ID:
		return nil, cloud.Bad("When resizing, instances must change flavor.")
	case s.Image != "" && f.DiskGiB > 0 && f.DiskGiB*cloud.GiB < s.vm.Disks[0].SizeBytes:
		return nil, cloud.Bad("The flavor's disk is smaller than the server's, which cannot shrink.")
	}
	return startTask(c, s, task{name: "resize", state: resizing, from: idle, work: refit, change: func(r *server) { r.Flavor, r.Before = f, &s.Flavor }})
}

// confirmResize also lets the disk grow, which could not be taken back.
func confirmResize(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
	c.Status = http.StatusNoContent
	return nil, awaitTask(c, s, task{name: "confirmResize", state: changing, from: []string{verifyResize}, work: func(c *cloud.Call, s *instance) (err error) {
		if d := s.vm.Disks[0]; s.Image != "" && s.Flavor.DiskGiB*cloud.GiB > d.SizeBytes {
			_, err = c.Grow(d.Volume, s.Flavor.DiskGiB)
		}
		if err == nil && s.Image != "" {
			err = c.ApplySpecs(s.vm.Disks[0].Volume, s.Flavor.Metadata)
		}
		if err != nil {
			return err
		}
		return saveServer(c, s, func(r *server) { r.Before = nil })
	}})
}

func revertResize(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
	t := task{name: "revertResize", state: reverting, from: []string{verifyResize}, work: refit, change: func(r *server) { r.Flavor, r.Before = *r.Before, nil }}
	if a, _ := seq.Find(s.Actions, func(a action) bool { return a.Name == "resize" || a.Name == coldMigration }); a.Name == coldMigration {
		t.to, t.move, t.work = a.From, &api.Migrate{Cold: true}, nil
	}
	return startTask(c, s, t)
}

// regroup puts all ports of a server into a security group, or takes them out.
func regroup(in bool) serverAction {
	return func(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
		var req cloud.Named
		err := cloud.Decode(arguments, &req)
		g, unknown := network.GroupNamed(c, s.Project, req.Name)
		if err = cmp.Or(err, unknown); err == nil && len(s.cards) == 0 {
			err = cloud.Bad("The server has no port.")
		}
		for i := 0; i < len(s.cards) && err == nil; i++ {
			err = network.ChangePort(c, s.cards[i].Port, func(p *network.Port) error {
				ids := seq.Where(p.Groups, func(id string) bool { return id != g.ID })
				if in {
					ids = append(ids, g.ID)
				}
				return network.PortRequest{Groups: &ids}.Apply(c, p)
			})
		}
		return nil, err
	}
}

// resetState forgets a task and a fault. It cannot make up a state.
func resetState(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		State string `json:"state"`
	}
	switch err := cloud.Decode(arguments, &req); {
	case !c.IsAdmin():
		return nil, cloud.Fail(http.StatusForbidden, "This needs an admin of the cluster.")
	case err != nil || req.State != "active":
		return nil, cmp.Or(err, cloud.Bad("A server has the state of its VM. Only active is known: it clears a task and a fault."))
	}
	return cloud.Nothing(serverTable.Update(c, s.server, func(r *server) error {
		if r.Deleter, r.DeleteJob, r.Fault = "", "", ""; r.Task != "" {
			r.end(r.Actions[0], cloud.Now(), fmt.Errorf("an admin has reset the state: %w", scstore.ErrClosed), false)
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

func describeAction(c *cloud.Call, s *instance, a action) actionBody {
	return actionBody{a.Name, a.Request, a.User, c.OwnerID(s.Project), s.ID, cloud.Micro(a.Start), cloud.Since(c, 58, cloud.Micro(cmp.Or(a.End, a.Start))), cloud.OrNull(cmp.Or(a.Error, a.Note)), nil}
}

func listActions(c *cloud.Call, s *instance) (any, error) {
	changed, err := changedFilter(c)
	if err == nil {
		err = c.Only(slices.Concat(cloud.Paging, byChange)...)
	}
	if err != nil {
		return nil, err
	}
	list, next, err := cloud.Page(c, seq.Where(s.Actions, func(a action) bool { return changed(cmp.Or(a.End, a.Start)) }), func(a action) string { return a.Request })
	return c.Listed("instanceActions", seq.Map(list, func(a action) actionBody { return describeAction(c, s, a) }), next), err
}

func showAction(c *cloud.Call, s *instance) (any, error) {
	a, found := seq.Find(s.Actions, func(a action) bool { return a.Request == c.Request.PathValue("request") })
	if !found {
		return nil, cloud.Missing("Action", c.Request.PathValue("request"))
	}
	body, e := describeAction(c, s, a), eventBody{Name: "compute_" + a.Name, Start: cloud.Micro(a.Start), HostID: cloud.Since(c, 62, hostID(c.OwnerID(s.Project), a.From))}
	if !a.End.IsZero() {
		e.End, e.Result = new(cloud.Micro(a.End)), new(map[bool]string{true: "Success", false: "Error"}[a.Error == ""])
	}
	if body.Events = &[]eventBody{e}; a.Note != "" {
		e.Name = a.Note
		*body.Events = append(*body.Events, e)
	}
	return cloud.Object{"instanceAction": body}, nil
}
