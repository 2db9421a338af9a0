package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/propagate/quicnet/authority"
)

// enter returns this host's keys. If it has none, it founds a new cluster, or joins the one
// in the token, and continues from wherever an earlier attempt stopped. cluster.json exists
// afterwards.
func (c *Cluster) enter(ctx context.Context, token *authority.Token, conn net.PacketConn, listen string) (*authority.Keys, error) {
	keys, err := authority.Load(c.keysDir())
	if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return nil, err
	}
	if !c.file.Exists() {
		switch {
		case err == nil:
			err := fmt.Errorf("this host's keys are here, but %s and its copy are not: %w", clusterfile.Name, scstore.ErrCorrupt)
			return nil, scstore.Hint(err, "restore the file to its state when this host last stopped; nothing was changed")
		case token == nil:
			if err := c.found(listen); err != nil {
				return nil, err
			}
		}
	}
	p := c.file.Get()
	switch {
	case token != nil && p.Format > 0 && token.Incarnation > p.Incarnation:
		return c.join(ctx, *token, nil, conn, listen)
	case err == nil:
		if err := c.checkKeys(keys); err != nil || token == nil || p.Stage != clusterfile.StageMember {
			return keys, err
		}
		return c.rejoin(ctx, *token, keys, conn, listen)
	case p.Stage == clusterfile.StageNew:
		return c.makeKeys()
	case token != nil:
		return c.join(ctx, *token, nil, conn, listen)
	}
	if p.Stage == clusterfile.StageMember {
		return nil, scstore.Hint(fmt.Errorf("this host's keys are gone: %w", scstore.ErrCorrupt),
			"restore %s from a backup, or create a token on another host (scstore host token --site %s) and run %s on this one",
			c.keysDir(), shell.Quote(string(p.Site)), shell.Host().Join())
	}
	return nil, scstore.Hint(fmt.Errorf("this host was about to join cluster %s and has no keys yet: %w", meta.ClusterID(p.Cluster), scstore.ErrInvalid),
		"run %s again with the same token", shell.Host().Join())
}

// rejoin is for a member that is started with a token. A new token lets the cluster list this host's key, and brings this host the
// keys of the others, which helps if they no longer recognize each other. An old token may just have stayed in the settings. So a
// failure only counts if the certificate has expired, which hosts of earlier releases do not accept.
func (c *Cluster) rejoin(
	ctx context.Context, token authority.Token, keys *authority.Keys, conn net.PacketConn, listen string,
) (*authority.Keys, error) {
	now, id := wallclock.Now(), token.ID().String()
	if c.file.Get().Token == id || now.After(token.Expires) {
		return keys, nil
	}
	expired := now.After(keys.Certificate().Leaf.NotAfter)
	if !expired {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, actTimeout)
		defer cancel()
	}
	renewed, err := c.join(ctx, token, keys, conn, listen)
	if err == nil || expired {
		return renewed, err
	}
	c.log.Warn("the join token was not used; this host goes on with the keys that it has", "err", err)
	if !errors.Is(err, scstore.ErrInvalid) { // The next start tries again.
		return keys, nil
	}
	return keys, c.file.Change(func(p *clusterfile.Content) { p.Token = id })
}

func (c *Cluster) keysDir() string { return filepath.Join(c.o.Dir, keysName) }

// identity returns this host's identity in cluster.json.
func (c *Cluster) identity() authority.Identity {
	p := c.file.Get()
	return authority.Identity{Cluster: scstore.ClusterID(p.Cluster), Disk: c.o.Disk, Host: p.Host}
}

// checkKeys refuses the keys of another host.
func (c *Cluster) checkKeys(keys *authority.Keys) error {
	if got, want := keys.Identity(), c.identity(); got != want {
		return scstore.Hint(fmt.Errorf("the keys belong to %s, but this is %s: %w", got, want, scstore.ErrInvalid),
			"restore these files from the same backup of this host; nothing was changed")
	}
	return nil
}

// found creates a new cluster with this host as its only member.
func (c *Cluster) found(listen string) error {
	var cluster clusterfile.ID
	rand.Read(cluster[:])
	host, site := cmp.Or(c.o.Host, machineName()), cmp.Or(c.o.Site, DefaultSite)
	var replicas []clusterfile.Group
	for _, g := range groups.All() {
		replicas = append(replicas, clusterfile.Group{Group: g, Replica: 1, Alone: true})
	}
	log := c.log.With("cluster", meta.ClusterID(cluster).String(), "site", string(site), "host", host)
	if listen == "" {
		log.Info("founding a new cluster")
	} else {
		log.Warn("founding a new cluster; if this host was in one before, stop it and join that one with --join TOKEN")
	}
	return c.file.Change(func(p *clusterfile.Content) {
		*p = clusterfile.Content{
			Stage: clusterfile.StageNew, Cluster: cluster, Incarnation: 1, Disk: clusterfile.ID(c.o.Disk), Site: site, Host: host,
			Listen: listen, Groups: replicas, Witness: c.o.Witness,
		}
	})
}

// makeKeys creates the new cluster's authority. It replaces the keys of an interrupted
// start.
func (c *Cluster) makeKeys() (*authority.Keys, error) {
	keys, err := authority.Create(c.keysDir(), c.identity(), wallclock.Now())
	if err != nil {
		return nil, fmt.Errorf("make the cluster's keys: %w", err)
	}
	return keys, nil
}
