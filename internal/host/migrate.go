package host

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/job"
)

// MigrateVM moves a VM in a job, whoever asks. A caller that needs the job's id begins the job itself. If the VM is at
// another host, that host takes the job over, so the cluster lists it once. progress may be nil.
func (h *Host) MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (m api.Migration, err error) {
	if progress == nil {
		progress = func(int64, int64) {}
	}
	if job.Of(ctx).Is(api.JobMigrate, name) {
		return h.machines.MigrateVM(ctx, name, req, progress)
	}
	jobs := h.jobs.Load()
	if jobs == nil {
		return m, fmt.Errorf("migrate virtual machine %q: its host is starting: %w", name, scstore.ErrBusy)
	}
	err = jobs.RunJob(ctx, api.JobMigrate, name, func(ctx context.Context, report func(done, total int64)) (_ api.Result, err error) {
		m, err = h.machines.MigrateVM(ctx, name, req, func(done, total int64) {
			report(done, total)
			progress(done, total)
		})
		return api.Result{Migration: &m}, err
	})
	return m, err
}
