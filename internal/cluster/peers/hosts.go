package peers

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/propagate/quicnet"
)

// Host is another host of the cluster, as this one asks it: by its API, or by the calls of release
// 0.1 (older.go).
type Host interface {
	Get(ctx context.Context, kind api.Kind, name string) (api.Volume, error)
	CreateVolume(ctx context.Context, req api.CreateVolume) (api.Volume, error)
	CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error)
	Rollback(ctx context.Context, name string, o api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error)
	Flatten(ctx context.Context, name string, o api.FlattenOptions, progress func(done, total int64)) (api.Flatten, error)
	Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error)
	Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error)
	Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error)
	api.Files
	api.VMHost
}

// Cluster is this host's membership. *cluster.Cluster is one, and says more about the methods.
type Cluster interface {
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	CatchUp(ctx context.Context, g meta.GroupID, commands uint64) error
	Lost(g meta.GroupID) bool
	Status() cluster.Status
	Disk() meta.DiskID
	HostName(meta.DiskID) string
	Net() *quicnet.Net
}

// Hosts asks the other hosts of the cluster, whichever release they run. Safe for concurrent use.
type Hosts struct {
	log    Cluster
	logger *slog.Logger
}

// NewHosts returns the other hosts of a cluster.
func NewHosts(log Cluster, logger *slog.Logger) *Hosts { return &Hosts{log, logger} }

// lookPatience is how long a look (retry.Look) waits for a connection while the majority is lost. Most hosts are gone then.
const lookPatience = 500 * time.Millisecond

// At returns the host with a disk, and connects first if necessary. What it waits for is reported as
// waits of the command in ctx. Errors: ErrUnreachable, ErrRemoved, ErrBusy: nothing was done.
func (hs *Hosts) At(ctx context.Context, disk meta.DiskID) (Host, error) {
	id, err := disk.Store()
	if err != nil {
		return nil, err
	}
	opening, opened := retry.Wait(ctx, retry.Host(hs.log.HostName(disk)))
	defer opened()
	if retry.Looks(ctx) && hs.log.Lost(meta.GroupNamespace) {
		var cancel context.CancelFunc
		opening, cancel = context.WithTimeoutCause(opening, lookPatience, fmt.Errorf("no connection within %v: %w", lookPatience, scstore.ErrUnreachable))
		defer cancel()
	}
	peer, err := hs.log.Net().Meet(opening, id)
	switch {
	case err != nil:
		return nil, err
	case peer.Version < quicnet.WireAPI:
		return Older{hs.log, disk}, nil
	}
	host := Client(hs.log.Net(), peer)
	if command := retry.Of(ctx); command != nil {
		host.Limit = command.Left()
	}
	host.Waiting = func(what string) { retry.Tell(ctx, what) }
	return host, nil
}

// Heard returns how many packets have come from the host with a disk. A host that runs confirms a request at once,
// however late it answers.
func (hs *Hosts) Heard(disk meta.DiskID) uint64 {
	id, _ := disk.Store() // a bad id is that of no peer
	for _, peer := range hs.log.Net().Status() {
		if peer.Disk == id {
			return peer.ReceivedPackets
		}
	}
	return 0
}

// Client is At for calls that release 0.1 does not have. Errors: those of At; ErrNotFound for that release.
func (hs *Hosts) Client(ctx context.Context, disk meta.DiskID) (*api.Client, error) {
	host, err := hs.At(ctx, disk)
	client, ok := host.(*api.Client)
	if err == nil && !ok {
		err = fmt.Errorf("host %s runs release 0.1, which has no such call: %w", hs.log.HostName(disk), scstore.ErrNotFound)
	}
	return client, err
}

const (
	// greetPatience is how long a command waits for a sign of life from a host. It outlasts a restart of the service.
	greetPatience = 5 * time.Second
	// maxGreetings limits the connections that a greeting tries.
	maxGreetings = 4
)

// Greet returns once a host has shown that it runs. A connection outlives a killed host for a while, and a command that is sent
// into it has an unknown outcome after a long wait. So a command that changes something greets its host first.
// Errors: ErrUnreachable, ErrRemoved: nothing was done.
func (hs *Hosts) Greet(ctx context.Context, disk meta.DiskID) error {
	id, err := disk.Store()
	if err != nil || retry.Looks(ctx) {
		return err
	}
	name, before := hs.log.HostName(disk), hs.Heard(disk)
	silent := fmt.Errorf("host %s has not answered for %v: %w", name, greetPatience, scstore.ErrUnreachable)
	ctx, greeted := retry.Wait(ctx, retry.Host(name))
	defer greeted()
	ctx, cancel := context.WithTimeoutCause(ctx, greetPatience, silent)
	defer cancel()
	for range maxGreetings {
		_, err = hs.log.Net().Request(ctx, id, quicnet.ClassRaft, quicnet.KindHello, nil)
		switch outcome := quicnet.OutcomeOf(err); {
		case err != nil && ctx.Err() != nil && hs.Heard(disk) > before: // it runs, but is slow
			return nil
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case outcome == quicnet.OutcomeGone, outcome == quicnet.OutcomeRemoved:
			return err
		case outcome != quicnet.OutcomeUndecided: // that would be a connection with an earlier start of the host
			return nil
		}
	}
	return fmt.Errorf("the connections with host %s do not last: %w", name, scstore.ErrUnreachable)
}

// Ask calls f with a host that runs. Afterwards this host has applied what the other one has changed of the names
// and in group g. Errors: those of Greet, At and f.
func (hs *Hosts) Ask(ctx context.Context, disk meta.DiskID, g meta.GroupID, f func(Host) error) error {
	if err := hs.Greet(ctx, disk); err != nil {
		return err
	}
	host, err := hs.At(ctx, disk)
	if err != nil {
		return err
	}
	client, current := host.(*api.Client)
	if current {
		client.LogEnds = func(ends string) { hs.seeToo(ctx, g, ends) }
	}
	if err = f(host); err == nil && !current {
		hs.readToo(ctx, g)
	}
	return err
}

// OutcomeOf is quicnet.OutcomeOf for a call of another host.
func OutcomeOf(err error) quicnet.Outcome {
	if api.Answered(err) {
		err = &quicnet.RemoteError{Text: err.Error(), Err: err}
	}
	return quicnet.OutcomeOf(err)
}

// LogEnds returns how many commands of each group this host has applied.
func (hs *Hosts) LogEnds() string {
	var ends []string
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		_ = hs.log.View(g, func(s *meta.State) { // a group that stands still ends the host
			ends = append(ends, fmt.Sprintf("%d:%d", g, s.Applied()))
		})
	}
	return strings.Join(ends, " ")
}

// seeToo waits until this host has applied as much of the names and of one group as another host.
func (hs *Hosts) seeToo(ctx context.Context, of meta.GroupID, ends string) {
	ctx, seen := retry.Wait(retry.Ensure(ctx), retry.For{What: "the change to arrive at this host", Err: scstore.ErrNoMajority})
	defer seen()
	for end := range strings.FieldsSeq(ends) {
		var g meta.GroupID
		var commands uint64
		if _, err := fmt.Sscanf(end, "%d:%d", &g, &commands); err != nil || g != of && g != meta.GroupNamespace {
			continue
		}
		if err := hs.log.CatchUp(ctx, g, commands); err != nil {
			hs.logger.Debug("changes by another host may not be visible here yet", "group", uint64(g), "err", err)
		}
	}
}

// Silent returns the hosts that do not answer this one.
func (hs *Hosts) Silent() map[meta.DiskID]bool {
	list := map[meta.DiskID]bool{}
	for _, h := range hs.log.Status().Hosts {
		list[h.Disk] = !h.Here && !h.Reachable
	}
	return list
}

// Others returns the other hosts of the cluster, which have jobs of their own.
func (hs *Hosts) Others() (list []api.Other) {
	var hosts []meta.Host
	if err := hs.log.View(meta.GroupNamespace, func(s *meta.State) { hosts = s.Hosts() }); err != nil {
		hs.logger.Debug("the other hosts are not known", "err", err)
	}
	for _, h := range hosts {
		if h.State != meta.HostActive || h.Disk == hs.log.Disk() {
			continue
		}
		list = append(list, api.Other{Name: string(h.Site) + "/" + h.Name, API: func(ctx context.Context) (*api.Client, error) { return hs.Client(ctx, h.Disk) }})
	}
	return list
}
