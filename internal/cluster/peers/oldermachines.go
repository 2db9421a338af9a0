package peers

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/propagate/quicnet"
)

// The calls of release 0.1 for VMs (older.go).

// vmCall is a call for a VM.
type vmCall struct {
	Do          string            `json:"do,omitempty"`
	Force       bool              `json:"force,omitempty"`
	MemoryBytes int64             `json:"memory_bytes,omitempty"`
	CPUModel    string            `json:"cpu_model,omitempty"`
	Remove      api.RemoveOptions `json:"remove"`
	Migrate     api.Migrate       `json:"migrate"`
}

// vmAnswer is the answer to a vmCall.
type vmAnswer struct {
	VM        api.VM        `json:"vm"`
	Removal   api.VMRemoval `json:"removal"`
	Migration api.Migration `json:"migration"`
	History   api.VMHistory `json:"history"`
}

// answerVM carries out a call.
func answerVM(ctx context.Context, h api.VMHost, c call, progress func(done, total int64)) (a vmAnswer, err error) {
	name, what := c.Name, c.VM
	switch what.Do {
	case "describe":
		a.VM, err = h.VM(ctx, name)
	case "start":
		a.VM, err = h.StartVM(ctx, name)
	case "stop":
		a.VM, err = h.StopVM(ctx, name, what.Force)
	case "remove":
		a.Removal, err = h.RemoveVM(ctx, name, what.Remove)
	case "migrate":
		a.Migration, err = h.MigrateVM(ctx, name, what.Migrate, progress)
	case "history":
		a.History, err = h.VMHistory(ctx, name)
	case "check":
		err = h.FitVM(ctx, api.VMNeeds{MemoryBytes: what.MemoryBytes, Model: what.CPUModel})
	default:
		err = fmt.Errorf("call %q for a virtual machine: %w", what.Do, scstore.ErrVersion)
	}
	return a, err
}

func (o Older) vm(ctx context.Context, name string, what vmCall, progress func(done, total int64)) (vmAnswer, error) {
	a, err := o.send(ctx, call{Method: methodVM, Name: name, VM: what}, progress)
	return result(a.VM, err)
}

// VMs returns ErrVersion: that release has no such call.
func (Older) VMs(context.Context) ([]api.VM, error) { return nil, scstore.ErrVersion }

// tooOld is the answer to calls that release 0.1 does not have.
func tooOld[T any]() (none T, _ error) { //nolint:unparam // the results of its callers
	return none, scstore.Hint(fmt.Errorf("its host runs an earlier release: %w", scstore.ErrVersion), "upgrade that host")
}

// Flatten is that of Host.
func (Older) Flatten(context.Context, string, api.FlattenOptions, func(done, total int64)) (api.Flatten, error) {
	return tooOld[api.Flatten]()
}

// CreateVolume is that of Host.
func (Older) CreateVolume(context.Context, api.CreateVolume) (api.Volume, error) {
	return tooOld[api.Volume]()
}

// CreateVM is that of Host.
func (Older) CreateVM(context.Context, api.CreateVM) (api.VM, error) { return tooOld[api.VM]() }

// VMUsage returns ErrVersion.
func (Older) VMUsage(context.Context) ([]api.VMUsage, error) { return tooOld[[]api.VMUsage]() }

// Screen returns ErrVersion.
func (Older) Screen(context.Context, string) (io.ReadWriteCloser, error) {
	return tooOld[io.ReadWriteCloser]()
}

// ChangeVM returns ErrVersion.
func (Older) ChangeVM(context.Context, string, api.ChangeVM) (api.VM, error) { return tooOld[api.VM]() }

// SnapshotVM returns ErrVersion.
func (Older) SnapshotVM(context.Context, string, api.SnapshotVM) (api.VMSnapshot, error) {
	return tooOld[api.VMSnapshot]()
}

// RollbackVM returns ErrVersion.
func (Older) RollbackVM(context.Context, string, api.RollbackVM) (api.VMRollback, error) {
	return tooOld[api.VMRollback]()
}

// VM describes a VM.
func (o Older) VM(ctx context.Context, name string) (api.VM, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "describe"}, nil)
	return a.VM, err
}

// VMHistory returns the moves of a VM from the host.
func (o Older) VMHistory(ctx context.Context, name string) (api.VMHistory, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "history"}, nil)
	return a.History, err
}

// StartVM starts a VM.
func (o Older) StartVM(ctx context.Context, name string) (api.VM, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "start"}, nil)
	return a.VM, err
}

// StopVM stops a VM.
func (o Older) StopVM(ctx context.Context, name string, force bool) (api.VM, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "stop", Force: force}, nil)
	return a.VM, err
}

// RemoveVM removes a VM.
func (o Older) RemoveVM(ctx context.Context, name string, with api.RemoveOptions) (api.VMRemoval, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "remove", Remove: with}, nil)
	return a.Removal, err
}

// MigrateVM moves a VM.
func (o Older) MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error) {
	a, err := o.vm(ctx, name, vmCall{Do: "migrate", Migrate: req}, progress)
	return a.Migration, err
}

// FitVM returns an error if a VM could not run there now.
func (o Older) FitVM(ctx context.Context, needs api.VMNeeds) error {
	_, err := o.vm(ctx, "", vmCall{Do: "check", MemoryBytes: needs.MemoryBytes, CPUModel: needs.Model}, nil)
	return err
}

// A console uses a stream of kind quicnet.KindConsole. The request is the VM's id, followed by the
// user's input. The reply is a line in JSON, with an error or empty, followed by the guest's output.

// Console attaches to a VM's serial console.
func (o Older) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	var vm meta.VMName
	err := o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { vm, _ = s.VMName(name) })
	if err != nil {
		return nil, err
	}
	disk, err := o.Disk.Store()
	if err != nil {
		return nil, err
	}
	s, err := o.Cluster.Net().OpenStream(ctx, disk, quicnet.ClassDemand, quicnet.KindConsole)
	if err != nil {
		return nil, err
	}
	output := bufio.NewReaderSize(s, MaxForwardBytes)
	var line []byte
	var a answer
	if _, err = s.Write(vm.ID[:]); err == nil {
		line, err = output.ReadSlice('\n')
	}
	if err == nil {
		err = json.Unmarshal(line, &a)
	}
	if err == nil && a.Error != nil {
		err = a.Error.Err()
	}
	if err != nil {
		s.Cancel(scstore.ErrClosed)
		return nil, err
	}
	return struct {
		io.Reader
		io.WriteCloser
	}{output, s}, nil
}

// serveConsole serves a console.
func (c *olderCalls) serveConsole(ctx context.Context, _ quicnet.Peer, s *quicnet.Stream) error {
	var id meta.VMID
	if _, err := io.ReadFull(s, id[:]); err != nil {
		return fmt.Errorf("read the id of a console: %w", err)
	}
	console, err := c.console(id)
	if err != nil {
		return refuse(s, err)
	}
	defer console.Close()
	if err := json.NewEncoder(s).Encode(answer{}); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = console.Close() })()
	go func() {
		_, _ = io.Copy(console, s) // ends with the stream
		_ = console.Close()
	}()
	_, err = io.Copy(s, console)
	return err
}
