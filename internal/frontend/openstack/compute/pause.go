package compute

import (
	"encoding/json"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
)

// A suspended server is a paused VM, and a shelved one a stopped VM. Its record says which word applies.

// pauseAction returns an action that brings a server into a status, or with the empty one, out of it.
func pauseAction(name, state, status string, from []string, work func(*cloud.Call, *instance) error) serverAction {
	return func(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
		return startTask(c, s, task{name: name, state: state, from: from, work: func(c *cloud.Call, s *instance) error {
			if err := work(c, s); err != nil {
				return err
			}
			return saveServer(c, s, func(r *server) { r.Rest = status })
		}})
	}
}

func pauseMachine(c *cloud.Call, s *instance) error {
	_, err := cloud.Insist(c, func() (api.VM, error) { return c.Service.PauseVM(c.Ctx, s.Machine) })
	return err
}

func shutDown(c *cloud.Call, s *instance) error { return stopMachine(c, s, patience(c, s)) }

func shelve(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	return pauseAction("shelve", shelving, shelved, []string{active, shutOff, paused, suspended}, shutDown)(c, s, arguments)
}

// unshelve starts a server where it is. A zone, which a later microversion may name, is refused.
func unshelve(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	if err := cloud.Decode(arguments, &struct{}{}); err != nil {
		return nil, err
	}
	return pauseAction("unshelve", unshelving, "", []string{shelved}, startMachine)(c, s, arguments)
}

// resting returns the status of a server whose VM is as its record says; else it is empty.
func (s *instance) resting() string {
	if s.vm != nil && s.vm.State == map[string]api.VMState{shelved: api.VMStopped, suspended: api.VMPaused}[s.Rest] {
		return s.Rest
	}
	return ""
}
