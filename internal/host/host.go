package host

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/backup"
	"scstore/internal/base/logging"
	"scstore/internal/cluster"
	"scstore/internal/cluster/account"
	"scstore/internal/cluster/ids"
	"scstore/internal/cluster/peers"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/dependents"
	"scstore/internal/compute/drill"
	"scstore/internal/compute/libvirt"
	"scstore/internal/compute/scheduler"
	"scstore/internal/control"
	"scstore/internal/control/health"
	"scstore/internal/control/problem"
	"scstore/internal/frontend/audit"
	"scstore/internal/frontend/guard"
	"scstore/internal/frontend/members"
	"scstore/internal/frontend/openstack"
	"scstore/internal/frontend/openstack/compute"
	"scstore/internal/frontend/page"
	"scstore/internal/network"
	"scstore/internal/safeguard"
	"scstore/internal/storage/catalog"
	"scstore/internal/storage/folder"
	"scstore/internal/storage/history"
	"scstore/internal/storage/limits"
	"scstore/internal/storage/mount"
	"scstore/internal/storage/protection"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/scrub"
	"scstore/internal/storage/upload"
	"scstore/internal/storage/volumes"
	"scstore/nbd"
)

var _ api.Service = (*Host)(nil)

// jobsName is the file with the host's jobs (package job).
const jobsName = "jobs"

// Host is one running store. Safe for concurrent use.
type Host struct {
	o        Options
	log      *slog.Logger
	journal  *logging.Journal
	started  time.Time
	registry *prometheus.Registry

	folder        *folder.Folder
	scratch       string // see ScratchDir
	blocks        *block.Store
	cluster       *cluster.Cluster // nil if the store is only checked
	names         *catalog.Catalog
	audit         *audit.Store // nil until it is open
	replicas      *replica.Set // nil until it is open
	placer        *placement.Placer
	finder        *dependents.Finder
	protector     *protection.Parts
	past          *history.Parts
	backups       *backup.Parts
	enforcer      *limits.Enforcer
	limiter       *limits.Service
	safeguard     *safeguard.Guard
	drills        *drill.Service // nil without compute, like machines and scheduling
	problems      *problem.Board
	loop          *control.Loop
	prepared      scheduler.Prepared
	libvirt       *libvirt.Socket
	libvirtOffers *libvirt.Offers
	jobList       *job.Registry
	lost          health.Losses

	parts                    []part            // the open parts, in the order in which they were opened
	entrances                []health.Entrance // both of them
	apiListener, nbdListener net.Listener      // closed by their servers
	apiTLS, nbdTLS           net.Listener      // beside them, for clients with TLS; may be nil
	openStack                net.Listener      // may be nil
	nbd                      *nbd.Server
	serving                  chan struct{} // closed when Serve begins
	api                      *api.Server
	jobs                     atomic.Pointer[api.Server] // api, for calls that may come before it is open
	peers                    *peers.Listener            // the API for other hosts

	// The services. Together they have the API's calls.
	*volumes.Volumes
	*machines
	*networks
	network.Outside
	*condition
	protecting
	api.FailingOver
	api.Limiting
	api.Histories
	api.Undeleting
	api.Drilling
	api.Backups
	api.Charting
	api.LibvirtService
	*members.Members
	*mount.Point
	*peers.Hosts
	*ids.Resolver
	*account.Accounts
	*scheduling
	*scrub.Scrubber

	mu   sync.Mutex
	life context.Context // of background tasks; nil before the cluster is open
	stop context.CancelFunc
	done sync.WaitGroup // Add only while mu is held and life is not over

	mountKeeper mount.KeeperControl
	mountPoint  atomic.Pointer[mount.Point] // Point, for the goroutines that start before it

	closeOnce sync.Once
	closeErr  error
}

// part is something that a host has open. The last one that was opened is closed first
// (I2).
type part struct {
	serve func(context.Context) error // returns once it is closed; nil if it is no front end
	close func() error                // may be called again
}

// Open opens the store in o.Dir and the sockets. An empty folder becomes a store. Clients
// that connect before Serve wait. Errors: ErrBusy (the folder or an address is in use),
// ErrVersion, ErrInvalid, ErrCorrupt, ErrNoSpace.
func Open(ctx context.Context, o Options) (*Host, error) {
	o, told, err := o.prepare()
	if err != nil {
		return nil, err
	}
	if err := mount.CheckStart(o.Dir, o.Mount, o.needs()); err != nil {
		return nil, err
	}
	h := newHost(o)
	h.prepared = told
	if err := h.openFolder(true); err != nil {
		return nil, disk.Explain(err)
	}
	if err := cluster.MakeRoom(h.o.Dir, block.OpenBytes); err != nil { // even a socket needs an inode
		return nil, errors.Join(disk.Explain(err), h.Close())
	}
	if err := h.openScratch(); err != nil {
		return nil, errors.Join(disk.Explain(err), h.Close())
	}
	// The sockets come before the stores, so that their errors are reported immediately.
	if err := h.openListeners(); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	err = h.openStores(ctx)
	if err == nil {
		err = h.folder.Opened(h.blocks.Stats().Incarnation)
	}
	if errors.Is(disk.Explain(err), scstore.ErrPoisoned) { // the next start may lack writes that programs have completed
		h.mountKeeper.Abort()
	}
	if err != nil {
		return nil, errors.Join(disk.Explain(err), h.Close())
	}
	secure, err := h.serverTLS(ctx)
	if err != nil {
		return nil, errors.Join(err, h.Close())
	}
	h.condition = h.openHealth()
	h.registry.MustRegister(append(h.Metrics(), h.Collector(), h.problems)...)
	h.background(h.tellOfHost)
	h.ScrubAt(o.ScrubEvery, o.ScrubBytesPerSecond)
	h.background(func(ctx context.Context) { h.Scrubber.Serve(ctx, h.folder.CreatedAt()) })
	h.serveTasks()
	h.serveCharts()
	h.openServers(secure)
	h.openPlatforms()
	if err := h.MountAgain(ctx); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// openServers opens the servers of the front ends. secure is for those with TLS.
func (h *Host) openServers(secure *tls.Config) {
	clients := h.folder.MaxFiles / 4 // of each kind; the logs need the rest
	service := guard.New(audit.Record(h.safeguard.Wrap(h), h.audit.Tell), h.Accounts, locks{compute.NewRestrictions(h.cluster), h})
	h.libvirtOffers = &libvirt.Offers{Guests: h.Guests, NameOf: h.Names.NameHere}
	exports := h.libvirtOffers.Guard(service.Exports(h.Exports, h.o.NBDDefault))
	h.nbd = nbd.NewServer(nbd.Options{
		Exports: guestExports{exports}, Logger: h.log, Registerer: h.registry,
		MaxConnections: min(clients, nbd.DefaultMaxConnections), MaxHandshakes: min(clients, nbd.DefaultMaxHandshakes),
	})
	h.api = api.NewServer(api.Options{
		Service: compute.Protect(service, h.cluster), Show: service.ShowJob, Tell: h.audit.Tell, Gatherer: h.registry, Ready: h.Ready, Page: page.New(h.cluster.Host(), page.NoVNC), Logger: h.log,
		RecentLog: h.journal, Jobs: h.jobList, Host: string(h.cluster.Site()) + "/" + h.cluster.Host(), Others: h.Others,
		Unpacker: upload.New(h.o.Dir, func() int64 { free, _ := h.freeBytes(); return min(free, max(h.blocks.Room(), 0)) }),
	})
	h.jobs.Store(h.api)
	if h.scheduling != nil {
		h.background(h.scheduling.Serve)
	}
	h.parts = append(h.parts,
		part{serve: func(context.Context) error { return h.api.Serve(h.peers) }, close: h.peers.Close},
		part{serve: func(context.Context) error { return h.api.Serve(h.apiListener) }, close: h.closeAPI},
		// Connections of guests end before requests, because a removal may wait for them.
		part{serve: func(ctx context.Context) error { return h.serveNBD(ctx, h.nbdListener, nil) }, close: h.closeNBD},
		part{close: h.Point.Close})
	if h.apiTLS != nil {
		l := tls.NewListener(limited{h.apiTLS, make(chan struct{}, min(clients, MaxSecureConnections))}, secure)
		h.parts = append(h.parts, part{serve: func(context.Context) error { return h.api.Serve(l) }, close: h.closeAPI})
	}
	if h.openStack != nil {
		server := openstack.New(openstack.Options{
			Service: service, Jobs: h.api, Log: h.cluster, Host: h.cluster.Host(), Dir: h.o.Dir, Logger: h.log,
			Tell: h.audit.Tell, Authority: func() []byte { return h.cluster.Net().Authority().Certificate() },
		})
		l := tls.NewListener(limited{h.openStack, make(chan struct{}, min(clients, MaxSecureConnections))}, secure)
		h.parts = append(h.parts, part{serve: func(context.Context) error { return server.Serve(l) }, close: server.Close})
	}
	if h.nbdTLS != nil {
		h.parts = append(h.parts, part{
			serve: func(ctx context.Context) error { return h.serveNBD(ctx, h.nbdTLS, secure) }, close: h.closeNBD,
		})
	}
}

// newHost returns a host with nothing open.
func newHost(o Options) *Host {
	journal := new(logging.Journal)
	o.Logger = journal.Logger(o.Logger.Handler())
	h := &Host{o: o, log: o.Logger, journal: journal, started: time.Now(), registry: prometheus.NewRegistry(), peers: peers.Listen(), serving: make(chan struct{})}
	h.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return h
}

// openListeners opens the listeners, or uses those that systemd has opened.
func (h *Host) openListeners() error {
	h.mountKeeper = mount.NewKeeperControl(h.o.Dir, h.disk(), h.o.MountKeeper)
	passed, err := h.mountKeeper.TakeStored(activation.Files(true))
	if err != nil {
		h.log.Warn("the mount that systemd has kept cannot go on", "err", err)
	}
	given, err := inherited(passed)
	if err != nil {
		return err
	}
	sockets := []struct {
		name     string
		addr     *api.Addr
		listener *net.Listener
	}{{socketAPI, &h.o.apiAddr, &h.apiListener}, {socketNBD, &h.o.nbdAddr, &h.nbdListener}, {"", &h.o.apiTLS, &h.apiTLS}, {"", &h.o.nbdTLS, &h.nbdTLS}, {"", &h.o.openStack, &h.openStack}}
	for _, d := range sockets {
		if d.addr.Address == "" {
			continue
		}
		if l := given[d.name]; l != nil {
			*d.listener, err = h.o.checkGiven(l, d.name)
		} else {
			*d.listener, err = listen(*d.addr, h.o.access)
		}
		if err != nil {
			return err
		}
		h.parts = append(h.parts, part{close: func() error {
			_ = (*d.listener).Close() // closed before, if it was served
			return nil
		}})
		scheme := d.addr.Scheme
		*d.addr = addrOf(*d.listener)
		d.addr.Scheme = scheme
		h.entrances = append(h.entrances, health.NewEntrance(*d.addr))
	}
	return nil
}

// openStores opens the log of the volumes, and this host's membership in its cluster.
func (h *Host) openStores(ctx context.Context) error {
	var log *cluster.Cluster
	var logErr, blocksErr error
	var opening sync.WaitGroup
	if h.folder.Used() { // else no cluster is started before the segments are good
		opening.Go(func() { log, logErr = h.openLog(ctx) })
	}
	blocksErr = h.openBlocks(ctx, false)
	opening.Wait()
	switch {
	case blocksErr != nil && log != nil:
		return errors.Join(blocksErr, log.Close())
	case blocksErr != nil: // errors of the cluster are reported at the next start
		return blocksErr
	case log == nil && logErr == nil:
		log, logErr = h.openLog(ctx)
	}
	if logErr != nil {
		return logErr
	}
	return h.openCluster(ctx, log)
}

// Check examines the store in o.Dir, which must not be in use. It first examines the files
// without changing them. Then it opens the store, verifies all data and closes it. If the
// store cannot be opened, the reason is a finding too. With rebuild, the index of the log
// is rebuilt first. Errors: ErrNotFound, ErrBusy, ErrVersion, ErrNoSpace, and those of
// reading the folder.
func Check(ctx context.Context, o Options, rebuild bool, progress func(done, total int64)) (report api.Report, err error) {
	o, err = o.withDefaults()
	if err != nil {
		return api.Report{}, err
	}
	h := newHost(o)
	defer func() { err = errors.Join(err, h.Close()) }()
	found := folder.CheckFiles(ctx, o.Dir)
	if err = h.openFolder(false); err == nil {
		err = h.openBlocks(ctx, rebuild)
	}
	if err != nil {
		return found.Unopened(o.Dir, err)
	}
	return found.Examine(ctx, h.folder, h.blocks, rebuild, progress)
}

// openFolder locks the store's folder.
func (h *Host) openFolder(create bool) (err error) {
	if h.folder, err = folder.Open(h.o.Dir, create, h.o.Version, h.log); err == nil {
		h.parts = append(h.parts, part{close: h.folder.Close})
	}
	return err
}

// openBlocks opens the log of the volumes. With rebuild, its index is rebuilt.
func (h *Host) openBlocks(ctx context.Context, rebuild bool) (err error) {
	h.blocks, err = h.folder.OpenBlocks(ctx, block.Options{
		Registerer: h.registry, MapMemoryBytes: h.o.MapMemoryBytes, Rebuild: rebuild, UseIdleTime: true, Failed: h.diskFailed,
	})
	if err == nil {
		h.parts = append(h.parts, part{close: h.blocks.Close})
	}
	return err
}

// disk returns the id of this host's store in the records.
func (h *Host) disk() meta.HostID { return h.folder.ID.Disk() }

// SecureAddrs returns the addresses for clients with TLS, for those who want to show them. An
// empty Address: there is none.
func (h *Host) SecureAddrs() []api.Addr { return []api.Addr{h.pinnedAPI(), h.o.nbdTLS} }

// OpenStackAddr returns the address of the OpenStack API; an empty Address if there is none.
func (h *Host) OpenStackAddr() api.Addr { return h.o.openStack }

// Addrs returns the addresses for clients on this machine or, for TCP, on other machines.
func (h *Host) Addrs() (apiAddr, nbdAddr api.Addr) { return h.o.apiAddr, h.o.nbdAddr }

// Dir returns the folder's absolute path.
func (h *Host) Dir() string { return h.o.Dir }

// Serve serves until ctx ends, which is a clean end, or until the store cannot continue;
// then it returns the reason. It notifies systemd at start and stop (sd_notify). Close must
// be called after it in every case.
func (h *Host) Serve(ctx context.Context) error {
	close(h.serving)
	h.notify(daemon.SdNotifyReady)
	asked := ctx
	g, ctx := errgroup.WithContext(ctx)
	for _, p := range h.parts {
		if p.serve != nil {
			g.Go(func() error { return p.serve(ctx) })
		}
	}
	g.Go(func() error {
		select {
		case <-ctx.Done():
			h.stopCompute()
		case <-h.cluster.Failed():
			h.logFailed(h.cluster.Failure())
		}
		h.notify(daemon.SdNotifyStopping)
		return h.closeParts(func(p part) bool { return p.serve != nil })
	})
	err := g.Wait()
	h.HandOverMount(func() bool { return h.restarts(asked) })
	if errors.Is(err, scstore.ErrClosed) {
		err = nil
	}
	if asked.Err() == nil { // a part may have ended because of the failure, before that was seen
		err = errors.Join(h.cluster.Failure(), err)
	}
	if err != nil {
		return fmt.Errorf("serve: %w", err)
	}
	return nil
}

// notify notifies systemd.
func (h *Host) notify(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		h.log.Warn("cannot notify systemd", "err", err)
	}
}

// closeAPI ends requests, after a while also those that run.
func (h *Host) closeAPI() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	return h.api.Close(ctx)
}

// fetchGrace is how long a host that stops lets requests wait for blocks of other hosts.
const fetchGrace = 3 * time.Second

// closeNBD ends the connections. A request whose blocks do not arrive stays unanswered, so that its client repeats it
// after the restart.
func (h *Host) closeNBD() error {
	grace := time.AfterFunc(fetchGrace, h.replicas.EndFetchWaits)
	defer grace.Stop()
	return h.nbd.Close()
}

// serveNBD serves clients until closeNBD. A request that still waits then, as for a quorum, was not acknowledged, and its
// client repeats it after the restart. So the stop has not failed.
func (h *Host) serveNBD(ctx context.Context, l net.Listener, config *tls.Config) error {
	err := h.nbd.ServeTLS(context.WithoutCancel(ctx), l, config)
	if errors.Is(err, nbd.ErrCutOff) && ctx.Err() != nil {
		h.log.Warn("the host stops without answering some NBD requests; their clients have to repeat them", "err", err)
		return nil
	}
	return err
}

// closeParts closes parts, the last one first.
func (h *Host) closeParts(which func(part) bool) (err error) {
	for _, p := range slices.Backward(h.parts) {
		if which(p) {
			err = errors.Join(err, p.close())
		}
	}
	return err
}

// Close ends the connections of clients, flushes and closes the volumes, and closes the
// stores (I2). It returns within closeTimeout, even if the disk does not respond or the
// folder is gone. Idempotent. It returns the first errors.
func (h *Host) Close() error {
	done := make(chan error, 1)
	go func() { done <- h.closeAll() }()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case err := <-done:
		return err
	case <-timeout.C:
		h.logGoroutines("\tscstore/")
		err := fmt.Errorf("close %s: not done after %s: %w", h.o.Dir, closeTimeout, scstore.ErrBusy)
		return scstore.Hint(err, "the log shows what was still running; the next start recovers all flushed writes, as it does after a crash")
	}
}

// closeAll is Close without the time limit.
func (h *Host) closeAll() error {
	h.closeOnce.Do(func() { h.closeErr = h.closeParts(func(part) bool { return true }) })
	return h.closeErr
}
