package host

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/backup"
	"scstore/internal/cluster/account"
	"scstore/internal/cluster/ids"
	"scstore/internal/cluster/peers"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/dependents"
	"scstore/internal/control"
	"scstore/internal/control/health"
	"scstore/internal/control/problem"
	"scstore/internal/frontend/failover"
	"scstore/internal/frontend/guard"
	"scstore/internal/frontend/members"
	"scstore/internal/frontend/openstack/compute"
	"scstore/internal/storage/history"
	"scstore/internal/storage/replica"
)

// openServices opens the services, each one after those that it needs. Where a lower one has to call a higher one, it
// declares an interface, and gets it through a method named Attach before anything is started (I4).
func (h *Host) openServices(ctx context.Context) error {
	h.openBase()
	if err := h.openStorage(ctx); err != nil {
		return err
	}
	networkCluster := h.openNetworks()
	h.openBackups()
	h.attachReplicas()
	h.finder = &dependents.Finder{
		Here: h.disk(), Log: h.cluster, Client: h.Client, Names: h.Census.NamesByID, NATVia: h.NATVia, Work: h.work, Silent: h.Silent,
		Readings: func() []replica.Reading { return replica.Readings(h.replicas) },
	}
	h.Members = &members.Members{Log: h.cluster, Finder: h.finder, Logger: h.log, BackupSecrets: h.backups.Secrets, Tell: h.audit.Tell}
	if !h.o.withoutCompute {
		h.openCompute(networkCluster)
	}
	h.FailingOver = &failover.Service{Here: h.disk(), Log: h.cluster, Outlook: h.protector.Verdicts.Outlook, Volumes: h.Mover, Machines: h}
	h.openSafeguard()
	h.openMount()
	return nil
}

// openBase opens what all services use.
func (h *Host) openBase() {
	h.problems = problem.NewBoard(h.audit.Tell)
	h.problems.Inherit(h.readOngoing().Problems)
	h.loop = control.NewLoop(control.Options{Host: h.cluster.Host(), Log: h.cluster, Watch: h.watch, Problems: h.problems, Logger: h.log})
	h.Hosts, h.Resolver = peers.NewHosts(h.cluster, h.log), &ids.Resolver{View: h.cluster.View}
	h.placer = &placement.Placer{Log: h.cluster, Measure: h.measure, Offers: h.offers}
	h.jobList = job.NewRegistry(filepath.Join(h.o.Dir, jobsName), h.log)
	h.Accounts = account.New(h.cluster, h.cluster.Net())
}

// watch is control.Options.Watch.
func (h *Host) watch(g meta.GroupID) (control.Watcher, error) {
	w, err := h.cluster.Watch(g)
	if err != nil {
		return nil, err
	}
	return w, nil
}

// serveTasks begins the work of the features in the background. Scheduled snapshots count against quotas, and are no events.
func (h *Host) serveTasks() {
	h.loop.Add(h.HealthTask())
	if h.o.Setup {
		return
	}
	commands := guard.New(h, h.Accounts, locks{compute.NewRestrictions(h.cluster), h})
	h.loop.Add(slices.Concat(h.protector.Tasks, h.past.Tasks(commands), h.backups.Tasks())...)
	h.loop.Add(h.FormerModes.Task())
	h.loop.Add(control.NewQueue(control.EndFormerAlerts(h.problems, h.cluster.Host(), h.audit.Events)))
	h.registry.MustRegister(history.Collector(h.problems), h.backups.Collector(), h.loop.Collector())
	if h.drills != nil {
		h.loop.Add(h.drills.Task())
	}
}

// measure is that of placement.Placer. It makes the API's call at a host, which may be this one.
func (h *Host) measure(ctx context.Context, host meta.HostID) (api.Measurements, error) {
	if host == h.disk() {
		return h.Measure(ctx, true)
	}
	there, err := h.Client(ctx, host)
	if err != nil {
		return api.Measurements{}, err
	}
	return there.Measure(ctx, true)
}

// openBackups opens backups and restores.
func (h *Host) openBackups() {
	h.backups = backup.New(backup.Options{
		Here: h.disk(), Log: h.cluster, History: h.past.Sealer, Blocks: h.blocks, Networks: h.networks, Hosts: h.Hosts,
		Disks:    backup.HostDisks{Blocks: h.blocks, Replicas: h.replicas, Volumes: h.Volumes},
		Creating: h.placer.Creating, Settle: h.SettleFile, MakeFolder: h.makeFolder, Dir: h.o.Dir, Guard: outsideMount{h},
		Tell: h.audit.Tell, Problems: h.problems, Logger: h.log,
	})
	h.Backups = h.backups.Calls
}

// condition gives the embedded field of Host a name of its own.
type condition = health.Health

// openHealth returns what answers questions about the state of the host.
func (h *Host) openHealth() *condition {
	nameOf := func(id string) string {
		name, _ := h.Names.NameHere(id)
		return cmp.Or(name, id)
	}
	return health.New(health.Options{
		About: h.about,
		Conns: h.Conns, Entrances: h.entrances, Store: h.folder.Examined(h.blocks), Cluster: h.cluster, Volumes: h.Census,
		Problems: h.problems, HostProblems: h.hostProblems, Examine: h.findings, Losses: &h.lost,
		Drains: h.drains, Traffic: h.traffic, NameOf: nameOf, Logger: h.log,
	})
}

// findings is health.Options.Examine.
func (h *Host) findings(ctx context.Context) []api.Finding {

	return slices.Concat(h.guestFindings(ctx), h.encryptionFindings(), h.AuthorityFindings())

}

// about is that of health.Options.
func (h *Host) about() api.Status {
	return api.Status{
		Version: h.o.Version, PID: os.Getpid(), StartedAt: h.started.UTC(), Dir: h.o.Dir, ScratchDir: h.scratch,
		API: h.o.apiAddr.String(), NBD: h.o.nbdAddr.String(), APITLS: h.pinnedAPI().String(), NBDTLS: h.o.nbdTLS.String(),
	}
}

// hostProblems is that of health.Options.
func (h *Host) hostProblems() (list []problem.Problem) {
	name := h.cluster.Host()
	if h.cluster.Full() { // the free space does not show that, because the log has given up its reserve by then
		list = append(list, problem.DiskFull.OfHost(name, h.o.Dir, nil))
	}
	for _, f := range h.o.Settings() {
		kind := problem.SettingsPending
		if f.Severity == api.SeverityError {
			kind = problem.SettingsInvalid
		}
		p := kind.OfHost(name, f.Subject, problem.Values{"reason": f.Message, "remedy": f.Hint})
		p.Key = f.Message
		list = append(list, p)
	}
	list = append(list, h.mountProblems()...)
	if h.scheduling != nil {
		list = slices.Concat(list, h.NoticeProblems(), h.PriceProblems(name))
	}
	return list
}

func (h *Host) traffic() (list []api.VolumeTraffic) {
	for _, t := range h.replicas.Traffic() {
		list = append(list, api.VolumeTraffic{
			Volume: t.ID.String(), ReadBytes: t.ReadBytes, WrittenBytes: t.WrittenBytes,
			LagSeconds: t.Lag.Seconds(), Degraded: t.Degraded, Stalled: t.Stalled,
		})
	}
	return list
}
