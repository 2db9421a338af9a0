package openstack

import (
	"encoding/json"

	"scstore/internal/api"
)

// A suspended server is a paused VM, and a shelved one a stopped VM. Its record says which word applies.

// rest returns an action that brings a server into a status, or with the empty one, out of it.
func rest(name, state, status string, from []string, work func(*call, *instance) error) actor {
	return func(c *call, s *instance, _ json.RawMessage) (any, error) {
		return c.start(s, task{name: name, state: state, from: from, work: func(c *call, s *instance) error {
			if err := work(c, s); err != nil {
				return err
			}
			return c.save(s, func(r *server) { r.Rest = status })
		}})
	}
}

func (c *call) pauseMachine(s *instance) error {
	_, err := insist(c, func() (api.VM, error) { return c.Service.PauseVM(c.ctx, s.Machine) })
	return err
}

func (c *call) shutDown(s *instance) error { return c.stopMachine(s, c.patience(s)) }

func shelve(c *call, s *instance, arguments json.RawMessage) (any, error) {
	return rest("shelve", shelving, shelved, []string{active, shutOff, paused, suspended}, (*call).shutDown)(c, s, arguments)
}

// unshelve starts a server where it is. A zone, which a later microversion may name, is refused.
func unshelve(c *call, s *instance, arguments json.RawMessage) (any, error) {
	if err := decode(arguments, &struct{}{}); err != nil {
		return nil, err
	}
	return rest("unshelve", unshelving, "", []string{shelved}, (*call).startMachine)(c, s, arguments)
}

// resting returns the status of a server whose VM is as its record says; else it is empty.
func (s *instance) resting() string {
	if s.vm != nil && s.vm.State == map[string]api.VMState{shelved: api.VMStopped, suspended: api.VMPaused}[s.Rest] {
		return s.Rest
	}
	return ""
}
