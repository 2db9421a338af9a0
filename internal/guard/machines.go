package guard

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
	"scstore/internal/seed"
)

// machines guards the calls about virtual machines.
type machines struct{ behind }

func (g machines) VMs(ctx context.Context) ([]api.VM, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.VM, error) { return g.s.VMs(ctx) })
}

func (g machines) VM(ctx context.Context, name string) (api.VM, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name), func() (api.VM, error) { return g.s.VM(ctx, name) })
}

func (g machines) VMHistory(ctx context.Context, name string) (api.VMHistory, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name), func() (api.VMHistory, error) { return g.s.VMHistory(ctx, name) })
}

func (g machines) StartVM(ctx context.Context, name string) (api.VM, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.VM, error) { return g.s.StartVM(ctx, name) })
}

func (g machines) StopVM(ctx context.Context, name string, force bool) (api.VM, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.VM, error) { return g.s.StopVM(ctx, name, force) })
}

func (g machines) MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.Migration, error) { return g.s.MigrateVM(ctx, name, req, progress) })
}

func (g machines) FitVM(ctx context.Context, needs api.VMNeeds) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, reader), func() error { return g.s.FitVM(ctx, needs) })
}

func (g machines) Evacuation(ctx context.Context, from, to string) (api.Evacuation, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Evacuation, error) { return g.s.Evacuation(ctx, from, to) })
}

// RemoveVM also needs the role for the disks that go with the machine: they may have been renamed.
func (g machines) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.VMRemoval, error) {
		if asker.RightsOf(ctx).Cluster < operator {
			vm, err := g.s.VM(ctx, name)
			if slices.ContainsFunc(vm.Disks, func(d api.VMDisk) bool { return (d.Made || d.Seed) && asker.Need(ctx, operator, d.Volume) != nil }) {
				err = fmt.Errorf("remove virtual machine %q: one of its disks is in another project: %w", name, scstore.ErrDenied)
			}
			if err != nil {
				return api.VMRemoval{}, err
			}
		}
		return g.s.RemoveVM(ctx, name, o)
	})
}

// Console closes the console of an account that loses a right.
func (g machines) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	console, err := pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (io.ReadWriteCloser, error) { return g.s.Console(ctx, name) })
	if err == nil && asker.IsAccount(ctx) {
		context.AfterFunc(ctx, func() { console.Close() })
	}
	return console, err
}

// seedExtraBytes is more than a seed has beside the files of the request.
const seedExtraBytes = 1 << 20

func (g machines) CreateVM(ctx context.Context, req api.CreateVM) (api.VM, error) {
	refusal := cmp.Or(asker.Need(ctx, operator, req.Name), asker.Need(ctx, operator, req.Volumes...),
		asker.Need(ctx, reader, req.Image), asker.NeedNetwork(ctx, operator, req.Networks...))
	return spend(ctx, g.behind, refusal, req.Name, func() (more api.Amount, err error) {
		if len(req.Volumes) == 0 {
			more, err = g.newDisk(ctx, req.Image, req.SizeBytes)
		}
		if seed.Needed(&req) {
			more.Volumes++
			more.Bytes += int64(len(req.Kernel) + len(req.Initrd) + len(req.UserData) + seedExtraBytes)
		}
		more.Machines, more.MemoryBytes, more.CPUs = 1, req.MemoryBytes, int64(req.CPUs)
		return more, err
	}, func() (api.VM, error) { return g.s.CreateVM(ctx, req) })
}
