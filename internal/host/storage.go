package host

import (
	"context"
	"path/filepath"

	"scstore"

	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/control/policy"
	"scstore/internal/storage/folder"
	"scstore/internal/storage/history"
	"scstore/internal/storage/limits"
	"scstore/internal/storage/protection"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/scrub"
	"scstore/internal/storage/volumes"
	"scstore/vmm/schedule"
)

// openStorage opens the replicas, the policies and the volumes. None of them needs a VM.
func (h *Host) openStorage(ctx context.Context) (err error) {
	log := h.cluster
	laggings := map[scstore.VolumeID]replica.Lagging{}
	for _, l := range h.readOngoing().Lags {
		laggings[l.ID] = l
	}
	h.replicas, err = replica.Open(ctx, replica.Options{
		Disk: log.Disk(), Site: log.Site(), Boot: log.Boot(), Groups: cluster.VolumeGroupIDs(),
		Dir: filepath.Join(h.o.Dir, folder.Replicas), TraceDir: filepath.Join(h.o.Dir, folder.Traces),
		FilesEqual: h.folder.ClosedWell(h.blocks), Laggings: laggings, ReplaceAfter: h.o.replaceAfter,
		Blocks: h.blocks, Log: replicaLog{log}, Net: replicaNet{log.Net()}, HostName: log.HostName, Projects: &projects{view: log.View},
		Successors: h.placer.Successors, Hears: log.Hears, Raise: log.Raise, Wanted: lifecycle.InDrive(log, log.Disk()),
		Recoveries: log.Incarnation() - 1, Witness: log.Witness(), CheckLogSpace: log.CheckSpace, Logger: h.log, Registerer: h.registry,
	})
	if err != nil {
		return err
	}
	h.past = history.New(history.Options{
		Here: h.disk(), Log: log, Watch: h.watch, Blocks: h.blocks, Replicas: replica.Recorder{Set: h.replicas},
		MakeFolder: h.makeFolder, Tell: h.audit.Tell, Logger: h.log,
	})
	h.protector = protection.New(protection.Options{
		Here: h.disk(), Log: log, Placer: h.placer, AwayAfter: h.o.awayAfter,
		Flush: h.replicas.FlushToSites, AwaitFirstCopies: h.replicas.AwaitFirstCopies,
		MakeFolder: h.makeFolder, Problems: h.problems, Logger: h.log,
	})
	h.enforcer = limits.NewEnforcer(policy.Log{Log: log, MakeFolder: h.makeFolder}, h.names.FolderOfDraft, h.registry)
	var migrated func() error
	if h.folder.WasUpgraded() {
		migrated = h.folder.Migrated
	}
	h.Volumes = volumes.New(volumes.Options{
		Here: h.disk(), Site: log.Site(), Dir: h.o.Dir, NBDAddr: h.o.nbdAddr, NBDTLS: h.o.nbdTLS.Address,
		Log: log, Tree: h.names, Replicas: h.replicas, Blocks: h.blocks, Hosts: h.Hosts, Placer: volumePlacer{h.placer},
		Protection: h.protector, History: h.past, Throttles: h.enforcer, NameOf: h.NameOf, Logger: h.log,
		Moved: h.tellOfMove, Diverged: h.tellOfFirstBytes, Migrated: migrated,
	})
	h.Resolver.Volumes = h.Names
	h.past.Attach(h.Meter)
	h.protector.Attach(h.Disks)

	h.limiter = &limits.Service{Log: log, Enforcer: h.enforcer, Ready: h.Names.Ready}
	h.Histories, h.protecting, h.Limiting = h.past.Calls, h.protector.Calls, h.limiter
	h.Scrubber = scrub.New(scrub.Options{
		Dir: h.o.Dir, Blocks: h.blocks, Replicas: h.replicas, Names: h.Census.NamesByID, HostName: log.HostName,
		Tell: h.audit.Tell, Logger: h.log,
	})
	return nil
}

// attachReplicas gives the replicas the services that are built on them.
func (h *Host) attachReplicas() {
	h.replicas.Attach(replica.Services{
		Holders: append(h.past.Holders(), h.backups.Holder()), Backups: h.backups.Sources,
		Audience: audience{disks: h.Disks, names: h.Resolver, events: h.audit},
	})
}

// volumePlacer puts the questions of volumes to the placer, for which a volume is a stopped VM.
type volumePlacer struct{ *placement.Placer }

var _ volumes.Placer = volumePlacer{}

// Destination is that of volumes.Placer.
func (p volumePlacer) Destination(ctx context.Context, q volumes.HostQuery) (meta.HostID, error) {
	request := schedule.Request{Machine: q.Name, Purpose: schedule.Migrate, To: q.To}
	query := placement.Query{Request: request, Volume: q.Volume, Group: q.Group, DataBytes: q.DataBytes}
	if q.Volume.IsZero() {
		query.IgnoreAffinity, query.New = true, &schedule.Machine{}
	}
	c, err := p.Place(ctx, query)
	if err != nil {
		return "", err
	}
	if err := c.Err(); err != nil {
		return "", err
	}
	return c.Disk(0), nil
}

// HostsForCopy is that of volumes.Placer.
func (p volumePlacer) HostsForCopy(ctx context.Context, q volumes.HostQuery, except meta.SiteID) (hosts []meta.Host, err error) {
	request := schedule.Request{Machine: q.Name, Purpose: schedule.Migrate, From: string(except)}
	c, err := p.Place(ctx, placement.Query{Request: request, Volume: q.Volume, Group: q.Group})
	if err != nil {
		return nil, err
	}
	for i := range c.Hosts {
		hosts = append(hosts, c.All[c.Disk(i)])
	}
	return hosts, nil
}

// NewOwner is that of volumes.Placer.
func (p volumePlacer) NewOwner(ctx context.Context, q volumes.HostQuery, loss volumes.Loss) (meta.HostID, []string, error) {
	request := schedule.Request{Machine: q.Name, Purpose: schedule.Recover, To: q.To, Prefer: loss.NewestAt}
	query := placement.Query{Request: request, Volume: q.Volume, Group: q.Group, Lost: loss.Silent, OwnerAnswers: loss.OwnerAnswers}
	c, err := p.Place(ctx, query)
	switch {
	case err != nil:
		return "", nil, err
	case len(c.Hosts) == 0 && c.Rule() == 0 && q.To != "":
		return "", nil, nil
	case len(c.Hosts) == 0:
		return "", nil, c.Err()
	}
	best := p.FirstWithRoom(c)
	warnings := c.Hosts[best].Warnings()
	if p.IsFull(c.Disk(best)) {
		warnings = append(warnings, "the disk of host "+c.Hosts[best].Host+" is full, so writes fail there")
	}
	return c.Disk(best), warnings, nil
}
