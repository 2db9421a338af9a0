package host

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/compute/scheduler"
	"scstore/internal/storage/encryption"
	"scstore/internal/storage/mount"
	"scstore/vmm"
)

// Limits of a host.
const (
	// closeGrace is how long API requests may continue when the host stops.
	closeGrace = 3 * time.Second
	// closeTimeout limits the duration of Close, except for I/O from which the kernel does
	// not return.
	closeTimeout = 60 * time.Second
	// defaultSocketMode is the default mode of the sockets.
	defaultSocketMode = 0o600
)

// The sockets' names in systemd's socket units.
const (
	socketAPI = "api"
	socketNBD = "nbd"
)

// Options configures a host. The zero value of each field except Dir is its default.
type Options struct {
	// DataKey is where Unlock gets the key of an encrypted Dir.
	DataKey encryption.Source

	Dir            string        // the store's folder; created if it does not exist
	API            string        // address of the API; default unix:DIR/api.sock
	NBD            string        // address of the NBD server; default unix:DIR/nbd.sock
	Insecure       bool          // allow addresses without access control
	SocketMode     string        // of the unix sockets, octal; default 0600
	SocketGroup    string        // of the unix sockets, name or number; default the process's
	MountKeeper    []string      // arguments with which this program calls KeepMount; none: a mount ends with the process
	Mount          string        // folder to mount the tree of names at; default where it was mounted before
	MountNamespace string        // file of the mount namespace for that; default the process's
	NBDDefault     string        // export for NBD clients that name none; empty: none
	MapMemoryBytes int64         // maximum size of the extent map in memory; default fs/block's
	KeepEvents     time.Duration // how long events of the cluster are kept here; default audit.DefaultKeep
	MaxEvents      int           // how many; default audit.DefaultMax
	Version        string        // of this program

	// Settings returns what is wrong with the file that the options came from, for status and doctor; may be nil.
	Settings func() []api.Finding

	ScrubEvery          time.Duration // default scrub.DefaultEvery; negative: never
	ScrubBytesPerSecond int64         // default scrub.DefaultBytesPerSecond

	// Front ends for clients with TLS, beside API and NBD.
	APITLS    string // https://host:port; empty: none
	NBDTLS    string // nbds://host:port; empty: none
	OpenStack string // host:port; empty: none
	TLSCert   string // PEM file with their certificate; default one by the cluster's authority
	TLSKey    string // PEM file with its key

	// For the scheduler.
	Prices         string        // file with prices for the whole cluster; empty: none
	SchedulePeriod time.Duration // between two checks; default schedule.DefaultPeriod
	Notices        string        // where its provider announces that it takes this host (notice.New); empty: nobody is asked
	NoticeTime     time.Duration // that is left after a notice without a time; default notice.DefaultTime
	Spot           bool          // see cluster.Options

	// The remaining fields are the host's membership in its cluster. A store keeps them, so
	// later starts need none of them.
	Site   string // failure domain; default cluster.DefaultSite
	Name   string // of the host; default the machine's
	Listen string // UDP host:port between hosts; default no port, cluster.DefaultListen to join
	// Advertise is where other hosts find this one, host:port each; default the machine's
	// own addresses. See cluster.Options.
	Advertise []string
	Setup     bool        // it is only opened to prepare its folder: it gets a port for other hosts, and starts no VMs
	Witness   bool        // see cluster.Options
	Join      string      // a token's text; empty: start a new cluster
	Fatal     func(error) // ends the process immediately if its log cannot continue; nil: panic
	Logger    *slog.Logger

	apiAddr, nbdAddr api.Addr
	apiTLS, nbdTLS   api.Addr // zero: none
	openStack        api.Addr
	access           socketAccess
	awayAfter        time.Duration  // see protection.Options
	replaceAfter     time.Duration  // see replica.Options
	withoutCompute   bool           // the host has no VMs, scheduler, drills or libvirt, and none of their calls may be made
	hypervisor       vmm.Hypervisor // runs the virtual machines; nil: QEMU
}

// prepare sets the defaults and checks what does not depend on the folder. It also returns the scheduler's settings.
func (o Options) prepare() (Options, scheduler.Prepared, error) {
	o, err := o.withDefaults()
	if err == nil {
		err = o.validate()
	}
	if err != nil {
		return o, scheduler.Prepared{}, fmt.Errorf("open host: %w", err)
	}
	told, err := scheduler.Prepare(scheduler.Settings{Prices: o.Prices, Period: o.SchedulePeriod, Notices: o.Notices, NoticeTime: o.NoticeTime})
	return o, told, err
}

// membership returns the options for the cluster.
func (o *Options) membership(store scstore.StoreID) cluster.Options {
	return cluster.Options{
		Dir: o.Dir, Disk: store, Site: meta.SiteID(o.Site), Host: o.Name, Listen: o.Listen, OpenPort: o.Setup, Advertise: o.Advertise,
		Join: o.Join, Spot: o.Spot, Witness: o.Witness, Encryption: encryption.Of(o.Dir), Fatal: o.Fatal, Logger: o.Logger,
	}
}

// withDefaults sets the defaults.
func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" {
		return o, fmt.Errorf("no data directory: %w", scstore.ErrInvalid)
	}
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return o, fmt.Errorf("find the data directory %q: %w", o.Dir, err)
	}
	o.Dir = dir
	if o.Mount != "" {
		if o.Mount, err = filepath.Abs(o.Mount); err != nil {
			return o, fmt.Errorf("--mount %q: %w", o.Mount, err)
		}
	}
	if o.API == "" {
		o.API = o.defaultAddr(socketAPI)
	}
	if o.NBD == "" {
		o.NBD = o.defaultAddr(socketNBD)
	}
	if o.Mount != "" { // This comes before the first look at the folder, which could lie in a mount that waits for this host.
		if err := mount.CheckStart(o.Dir, o.Mount, o.needs()); err != nil {
			return o, err
		}
	}
	o.Dir = encryption.Resolve(o.Dir) // The sockets stay where clients expect them.
	if o.Settings == nil {
		o.Settings = func() []api.Finding { return nil }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// validate checks the options. Errors: ErrInvalid.
func (o *Options) validate() error {
	for _, front := range []struct {
		flag, text, secure, scheme string
		addr, secureAddr           *api.Addr
	}{{"--api", o.API, o.APITLS, api.SchemeAPI, &o.apiAddr, &o.apiTLS}, {"--nbd", o.NBD, o.NBDTLS, api.SchemeNBD, &o.nbdAddr, &o.nbdTLS}} {
		addr, err := api.ParseAddr(front.text)
		if err != nil {
			return fmt.Errorf("%s: %w", front.flag, err)
		}
		if addr.Network != "unix" && !o.Insecure {
			return scstore.Hint(fmt.Errorf("%s %s is open to everybody who can reach it: %w", front.flag, addr, scstore.ErrInvalid),
				"use a unix socket or TLS (%s://%s), or enable %s if the network is protected", front.scheme, addr, shell.Host().Settings("--insecure"))
		}
		*front.addr = addr
		if front.secure == "" {
			continue
		}
		if *front.secureAddr, err = api.ParseAddr(front.secure); err != nil {
			return fmt.Errorf("%s: %w", front.flag, err)
		}
		if front.secureAddr.Scheme != front.scheme || front.secureAddr.Authority != "" {
			return scstore.Hint(fmt.Errorf("%s %s: %w", front.flag, front.secure, scstore.ErrInvalid), "write %s://HOST:PORT", front.scheme)
		}
	}
	if o.OpenStack != "" {
		var err error
		text := strings.TrimSuffix(strings.TrimRight(strings.TrimPrefix(o.OpenStack, api.SchemeAPI+"://"), "/"), "/v3")
		if o.openStack, err = api.ParseAddr(api.SchemeAPI + "://" + text); err != nil {
			return scstore.Hint(fmt.Errorf("--openstack %q: %w", o.OpenStack, scstore.ErrInvalid), "write HOST:PORT, or :5000 for all addresses; it always has TLS")
		}
	}
	if (o.TLSCert == "") != (o.TLSKey == "") {
		return fmt.Errorf("--tls-cert and --tls-key must be used together: %w", scstore.ErrInvalid)
	}
	if o.apiAddr == o.nbdAddr && !strings.HasSuffix(o.apiAddr.Address, ":0") {
		return fmt.Errorf("--api and --nbd are both %s: %w", o.apiAddr, scstore.ErrInvalid)
	}
	if err := o.validateAmounts(); err != nil {
		return err
	}
	return o.parseAccess()
}

// validateAmounts checks the numbers that the stores would refuse when they are opened. Errors: ErrInvalid.
func (o *Options) validateAmounts() error {
	if o.MapMemoryBytes != 0 && o.MapMemoryBytes < block.MinMapMemoryBytes {
		return fmt.Errorf("--map-memory %d, want at least %d bytes: %w", o.MapMemoryBytes, block.MinMapMemoryBytes, scstore.ErrInvalid)
	}
	if o.MaxEvents < 0 || o.KeepEvents < 0 {
		return fmt.Errorf("--max-events and --keep-events cannot be negative: %w", scstore.ErrInvalid)
	}
	return nil
}

// parseAccess parses the permissions of the sockets. Errors: ErrInvalid, ErrNotFound.
func (o *Options) parseAccess() error {
	o.access = socketAccess{mode: defaultSocketMode, group: -1}
	if o.SocketMode != "" {
		mode, err := strconv.ParseUint(o.SocketMode, 8, 32)
		if err != nil || mode > 0o777 || mode&0o600 != 0o600 {
			return scstore.Hint(fmt.Errorf("--socket-mode %q: %w", o.SocketMode, scstore.ErrInvalid),
				"write an octal mode that lets the owner read and write, such as 0660")
		}
		o.access.mode = fs.FileMode(mode)
	}
	if o.SocketGroup == "" {
		return nil
	}
	id := o.SocketGroup
	if g, err := user.LookupGroup(o.SocketGroup); err == nil {
		id = g.Gid
	}
	n, err := strconv.ParseUint(id, 10, 31)
	if err != nil {
		return fmt.Errorf("--socket-group %q: there is no such group: %w", o.SocketGroup, scstore.ErrNotFound)
	}
	o.access.group = int(n)
	return nil
}

// checkGiven checks a socket that systemd has opened. The rules are those of the flags.
func (o *Options) checkGiven(l net.Listener, front string) (net.Listener, error) {
	var err error
	switch asked := map[string]string{socketAPI: o.API, socketNBD: o.NBD}[front]; {
	case asked != o.defaultAddr(front):
		err = scstore.Hint(fmt.Errorf("--%s %s, but systemd has opened %s for it: %w", front, asked, l.Addr(), scstore.ErrInvalid), "set the address either in the socket unit or in the host's settings, not in both")
	case l.Addr().Network() != "unix" && !o.Insecure:
		err = scstore.Hint(fmt.Errorf("the socket %s of systemd is open to everybody who can reach it: %w", l.Addr(), scstore.ErrInvalid),
			"use a unix socket, or enable %s if the network is protected", shell.Host().Settings("--insecure"))
	default:
		return l, nil
	}
	return nil, errors.Join(err, l.Close())
}

// defaultAddr returns the default address.
func (o *Options) defaultAddr(front string) string {
	return "unix:" + filepath.Join(o.Dir, front+".sock")
}
