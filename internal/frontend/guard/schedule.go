package guard

import (
	"scstore/internal/api"
)

// scheduled removes the hidden parts of the scheduler's answers.
func (s redactor) scheduled(v any) (known bool) {
	switch v := v.(type) {
	case *api.Schedule:
		v.Cost = nil
		keep(s, &v.VMs, func(p api.Planned) bool { return s.Sees(p.VM) })
		keep(s, &v.Options, func(api.ScheduleOption) bool { return true })
	case *api.Planned:
		v.Reason, v.Wait, v.MovePrice = s.text(v.Reason), s.text(v.Wait), 0
		keep(s, &v.With, s.Sees)
		s.scheduled(&v.Rules)
	case *api.ScheduleOption:
		v.Why, v.PricePerHour = s.text(v.Why), 0
	case *[]api.Policy:
		keep(s, v, func(p api.Policy) bool { return p.Name == "/" || s.Sees(p.Name) })
	case *api.Policy:
		keep(s, &v.CopiesOutside, s.Sees)
		keep(s, &v.Near, s.Sees)
		keep(s, &v.Apart, s.Sees)
	case *[]api.Decision:
		keep(s, v, func(api.Decision) bool { return true })
		keep(s, v, func(d api.Decision) bool { return len(d.Moves) > 0 })
	case *api.Decision:
		v.Reason, v.Error = s.text(v.Reason), s.text(v.Error)
		keep(s, &v.Moves, func(m api.DecidedMove) bool { return s.Sees(m.VM) })
	case *[]api.Demand:
		keep(s, v, func(d api.Demand) bool { return s.Sees(d.VM) && (d.Peer == "" || s.Sees(d.Peer)) })
	case *[]api.Peer:
		*v = places(&api.Cluster{Hosts: *v}).Hosts
	default:
		return false
	}
	return true
}
