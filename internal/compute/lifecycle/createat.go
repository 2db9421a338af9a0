package lifecycle

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster/placement"
	"scstore/vmm/schedule"
)

// createAt passes a request on to the best host at the site that it names.
func (m *Manager) createAt(ctx context.Context, req api.CreateVM) (api.VM, error) {
	host, err := m.hostFor(ctx, &req)
	if err != nil {
		return api.VM{}, fmt.Errorf("create virtual machine %q: %w", req.Name, err)
	}
	if req.At = ""; host == m.Self.Disk {
		return m.CreateVM(ctx, req)
	}
	var out api.VM
	there, err := m.Hosts.At(ctx, host)
	if err == nil {
		out, err = there.CreateVM(ctx, req)
	}
	if err != nil {
		return out, fmt.Errorf("host %s: %w", m.hosts().Place(host), err)
	}
	_, _ = m.latest(ctx, req.Name) // this only waits until the next request at this host finds the VM
	return out, nil
}

func (m *Manager) hostFor(ctx context.Context, req *api.CreateVM) (meta.HostID, error) {
	if len(req.Volumes) > 0 || req.From != "" {
		return "", scstore.Hint(fmt.Errorf("a site cannot be chosen for a clone, or for a VM with existing volumes: %w", scstore.ErrInvalid),
			"create the VM without a site, and then migrate it")
	}
	if err := (&making{Manager: m, req: req}).checkName(ctx); err != nil {
		return "", err
	}
	c, err := m.Placer.Place(ctx, placement.Query{
		Machine: req.Name, Purpose: schedule.Create, To: req.At,
		New: &schedule.Machine{Runs: true, CPUs: req.CPUs, MemoryBytes: req.MemoryBytes},
	})
	if err != nil {
		return "", err
	}
	if c.RejectSilent(); c.Err() != nil {
		return "", c.Err()
	}
	return c.Disk(0), nil
}
