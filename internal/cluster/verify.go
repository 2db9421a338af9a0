package cluster

import (
	"fmt"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
)

// Changes are the parts of a host's membership that a start with some options would change.
type Changes struct {
	Addresses bool // the other hosts are told other addresses
	Rejoin    bool // the host joins a later incarnation of its cluster
}

// Verify checks options as Open does, also against what the folder keeps. It changes nothing, so the host may run
// meanwhile. Errors: ErrInvalid, ErrVersion, ErrCorrupt; ErrBusy for Spot at a voter.
func Verify(o Options) (Changes, error) {
	o, err := o.withDefaults()
	if err == nil {
		err = o.validate()
	}
	if err != nil {
		return Changes{}, err
	}
	c := &Cluster{o: o}
	c.file, err = clusterfile.Open(o.Dir, o.Disk, o.Logger)
	if err != nil {
		return Changes{}, err
	}
	token, err := c.checkOptions()
	if err != nil || !c.file.Exists() {
		return Changes{}, err
	}
	p := c.file.Get()
	if o.Spot && slices.ContainsFunc(p.Known.Hosts, func(h clusterfile.KnownHost) bool { return h.Disk == o.Disk.Disk() && h.Voter }) {
		return Changes{}, fmt.Errorf("--spot: %w", meta.Result{Code: meta.CodeVoter}.Err())
	}
	changes := Changes{Rejoin: token != nil && token.Incarnation > p.Incarnation}
	if slices.Equal(o.Advertise, []string{AdvertiseAuto}) {
		changes.Addresses = p.Advertised
	} else if len(o.Advertise) > 0 {
		changes.Addresses = !slices.Equal(compact(o.Advertise), p.Advertise)
	}
	return changes, nil
}
