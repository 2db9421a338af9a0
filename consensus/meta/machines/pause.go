package machines

import "scstore/consensus/meta/internal/subject"

// PauseVM stops the processors of a VM's guest until its run ends, or lets them continue. Errors: ErrNotFound; ErrBusy
// for a pause of a VM that does not run, or moves.
type PauseVM struct {
	ID VMID
	On bool
}

// Kind returns the number of the operation in the log.
func (PauseVM) Kind() subject.OpKind { return 143 }

// Paused reports whether the guest should stand still.
func (v *VM) Paused() bool { return v.PausedRun != 0 && v.PausedRun == v.Run && v.Wanted != VMStopped }

func (o PauseVM) validate() error { return validateVMID(o.ID) }

func (o PauseVM) apply(s *State) subject.Result {
	switch v := s.vms[o.ID]; {
	case v == nil:
		return subject.Result{Code: subject.CodeNoVM}
	case !o.On:
		v.PausedRun = 0
	case v.Wanted != VMRunning:
		return subject.Result{Code: subject.CodeMoving}
	default:
		v.PausedRun = v.Run
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o PauseVM) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	c.Flag(&o.On)
	return o
}
