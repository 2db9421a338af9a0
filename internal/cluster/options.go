package cluster

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/voters"
	"scstore/propagate/quicnet/authority"
)

// Limits and times.
const (
	VolumeGroups     = groups.VolumeCount // of a cluster, numbered from meta.FirstVolumes
	MaxVoters        = voters.Max         // of a group
	DefaultSite      = meta.SiteID("default")
	DefaultListen    = ":7400" // UDP, between hosts, of a host that joins
	DefaultTokenTime = time.Hour
	AdvertiseAuto    = "auto"
	MaxTokenTime     = 30 * 24 * time.Hour

	managePeriod = time.Second      // between checks for necessary steps
	leaderPeriod = 5 * time.Second  // between checks of leaders and leases
	actTimeout   = 10 * time.Second // for one step of a manager
	joinPatience = 5 * time.Second  // for a leader, before a joining host is sent to another address
)

// The names in a store's folder, beside those of package clusterfile.
const (
	keysName = "keys"
	raftName = "raft"
)

// Options are the options of Open.
type Options struct {
	Dir      string          // the store's folder
	Disk     scstore.StoreID // the store's id
	Site     meta.SiteID     // default: that in cluster.json or the token; for a new cluster DefaultSite
	Host     string          // name; default: that in cluster.json, or the machine's
	OpenPort bool            // the default of Listen is DefaultListen also without Join
	Listen   string          // UDP host:port between hosts; default: that in cluster.json, DefaultListen to join, otherwise no port
	Join     string          // text of a token; empty: continue with the cluster in Dir, or found a new one
	Member   bool            // this store is known to be in a cluster: do not found a new one
	Spot     bool            // its provider may take this host, so it never votes; the cluster remembers that
	Witness  bool            // it votes, and has no volumes; only for a new folder, which remembers it
	Conn     net.PacketConn  // socket, closed by Close or a failed Open; nil: a socket on Listen

	// Advertise lists the addresses at which other hosts find this one, each as host:port,
	// the preferred first. It replaces the machine's own addresses, for example for a host
	// behind NAT. It is stored in cluster.json. Default: that in cluster.json.
	// AdvertiseAuto alone returns to the machine's addresses.
	Advertise []string

	// Encryption is that of Dir. The cluster records it.
	Encryption listing.Encryption

	// StartBytes is the free disk space that the rest of this host needs to start. As much
	// is reserved for that (see MakeRoom).
	StartBytes int64

	Fatal      func(error)  // see consensus.ClusterOptions
	Logger     *slog.Logger // nil discards
	Registerer prometheus.Registerer

	tune func(*consensus.ClusterOptions) // for tests
}

// ReserveInodes is that of package consensus.
const ReserveInodes = consensus.ReserveInodes

// MakeRoom releases the space reserved for a start if less than want is free.
func MakeRoom(dir string, want int64) error {
	return consensus.MakeRoom(filepath.Join(dir, raftName), want)
}

func (o Options) withDefaults() (Options, error) {
	dir, err := filepath.Abs(o.Dir)
	if err != nil || o.Dir == "" {
		return o, fmt.Errorf("data directory %q: %w", o.Dir, scstore.ErrInvalid)
	}
	o.Dir = dir
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.tune == nil {
		o.tune = func(*consensus.ClusterOptions) {}
	}
	return o, nil
}

// validate checks the options that do not depend on the folder. Errors: ErrInvalid.
func (o Options) validate() error {
	if o.Disk == (scstore.StoreID{}) {
		return fmt.Errorf("disk id is zero: %w", scstore.ErrInvalid)
	}
	if o.Spot && o.Witness {
		return scstore.Hint(fmt.Errorf("a witness must vote, so it cannot be a spot host: %w", scstore.ErrInvalid), "leave out --spot or --witness")
	}
	if o.Site != "" {
		if err := clusterfile.CheckSite(o.Site); err != nil {
			return err
		}
	}
	if o.Host != "" {
		id := authority.Identity{Cluster: scstore.ClusterID{1}, Disk: o.Disk, Host: o.Host}
		if err := id.Validate(); err != nil {
			return err
		}
	}
	if o.Listen != "" {
		if _, port, err := net.SplitHostPort(o.Listen); err != nil || port == "" {
			return scstore.Hint(fmt.Errorf("listen on %q: want host:port: %w", o.Listen, scstore.ErrInvalid), "set %s to an address such as %s", shell.Host().Settings("--listen"), DefaultListen)
		}
	}
	return o.validateAdvertise()
}

// validateAdvertise checks the advertised addresses.
func (o Options) validateAdvertise() error {
	if len(o.Advertise) > maxAdvertised {
		return fmt.Errorf("--advertise %d times, want at most %d: %w", len(o.Advertise), maxAdvertised, scstore.ErrInvalid)
	}
	if slices.Equal(o.Advertise, []string{AdvertiseAuto}) {
		return nil
	}
	for _, a := range o.Advertise {
		host, port, err := net.SplitHostPort(a)
		n, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil || n == 0 || anyHost(a) || len(a) > meta.MaxAddressBytes || strings.ContainsFunc(host, notInHost) {
			return scstore.Hint(fmt.Errorf("--advertise %q: want host:port: %w", a, scstore.ErrInvalid), "give the address and the UDP port at which the other hosts reach this one, such as 198.51.100.7:7400")
		}
	}
	return nil
}

// notInHost reports whether a character is invalid in names and addresses of hosts.
func notInHost(r rune) bool { return r <= ' ' || r >= 0x7f }

// machineName returns the machine's name, reduced to characters that are valid for a host.
func machineName() string {
	name, err := os.Hostname()
	if err != nil {
		return "host"
	}
	name, _, _ = strings.Cut(name, ".")
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '_' {
			return r
		}
		return -1
	}, name)
	name = strings.TrimLeft(name, "-_")
	if name == "" {
		return "host"
	}
	return name[:min(len(name), authority.MaxHostBytes)]
}

// VolumeGroupIDs returns the volume groups, in ascending order.
func VolumeGroupIDs() []meta.GroupID { return groups.Volumes() }
