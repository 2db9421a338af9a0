package host

import (
	"context"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/volumes"
)

// openBackups opens backups and restores. The replicas need them, so they reach those and the volumes through h.
func (h *Host) openBackups() {
	h.backups = backup.New(backup.Options{
		Here: h.disk(), Log: h.cluster, Families: h.past.Families, Blocks: h.blocks, Networks: h.networks, Creating: h.placer.Creating,
		Disks:      backup.HostDisks{Blocks: h.blocks, Replicas: func() *replica.Set { return h.replicas }, Volumes: func() *volumes.Volumes { return h.Volumes }},
		Hosts:      func() backup.Hosts { return h.Hosts },
		Settle:     func(ctx context.Context, file scstore.VolumeID) error { return h.Settle(ctx, file) },
		MakeFolder: h.makeFolder, Dir: h.o.Dir, Tell: h.audit.Tell, Logger: h.log,
	})
	h.Backups = h.backups.Calls
}

// serveBackups begins the work in the background.
func (h *Host) serveBackups() {
	if h.o.Setup {
		return
	}
	h.registry.MustRegister(h.backups.Collector())
	h.background(h.backups.Follower.Serve)
	h.background(h.backups.Sources.Serve)
}

// Rename renames a volume, an image or a folder, and says if that takes anything away from the backup policy of a folder.
func (h *Host) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	v, err := h.Volumes.Rename(ctx, kind, name, to)
	if err == nil {
		v.Warnings = append(v.Warnings, h.backups.RenameWarnings(name, to)...)
	}
	return v, err
}
