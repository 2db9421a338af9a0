package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore/sim/wan"
)

// layout says where the hosts of a cluster are. The first one owns the volumes, and the second has their copies.
type layout struct {
	sites     []string      // of each host
	roundTrip time.Duration // between two sites; with 0 the hosts use the loopback interface, which needs no privileges
}

// cluster is some hosts of one build on this machine.
type cluster struct {
	layout
	hosts   []*target
	network *wan.Network // nil on the loopback interface
}

// startCluster starts the hosts of a layout in dir, and waits until they have chosen their voters.
func startCluster(ctx context.Context, l layout, binary, dir, runDir string) (_ *cluster, err error) {
	c := &cluster{layout: l}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.stop())
		}
	}()
	if l.roundTrip > 0 {
		sites := slices.Compact(slices.Clone(l.sites))
		if c.network, err = wan.Open(ctx, wan.Options{Carrier: wan.Namespaces, Sites: sites, Link: wan.RTT(l.roundTrip)}); err != nil {
			return nil, err
		}
	}
	for n := range l.sites {
		if err := c.startHost(ctx, n, binary, dir, runDir); err != nil {
			return nil, err
		}
	}
	_, err = c.hosts[0].client(ctx, "status", "--wait")
	return c, err
}

func (c *cluster) startHost(ctx context.Context, n int, binary, dir, runDir string) (err error) {
	site, name := c.sites[n], "host"+strconv.Itoa(n)
	folder, err := os.MkdirTemp(dir, name)
	if err != nil {
		return err
	}
	sockets := filepath.Join(runDir, filepath.Base(folder))
	t := &target{socket: sockets + "-api.sock", files: folder}
	listen, start := "127.0.0.1:0", (*exec.Cmd).Start
	if c.network != nil {
		listen = c.network.Addrs(site)[n-slices.Index(c.sites, site)].String() + ":7400"
		start = func(cmd *exec.Cmd) error { return c.network.Start(site, cmd) }
	}
	t.Command = []string{
		binary, "serve", "--dir", folder, "--name", name, "--site", site, "--listen", listen,
		"--api", "unix:" + t.socket, "--nbd", "unix:" + sockets + ".sock",
	}
	if n > 0 {
		token, err := c.hosts[0].client(ctx, "--quiet", "host", "token", "--site", site)
		if err != nil {
			return err
		}
		t.Command = append(t.Command, "--join", token)
	}
	if t.proc, err = spawnBy(t.Command, start); err != nil {
		return err
	}
	c.hosts = append(c.hosts, t)
	return t.proc.await(ctx, func(ctx context.Context) error {
		_, err := t.client(ctx, "volume", "ls")
		return err
	})
}

// stop ends the hosts and removes their data.
func (c *cluster) stop() (err error) {
	for _, h := range c.hosts {
		err = errors.Join(err, h.proc.kill(), os.RemoveAll(h.files))
	}
	if c.network != nil {
		err = errors.Join(err, c.network.Close())
	}
	return err
}

// volume creates a volume at the first host. If it is mirrored, its flushes wait for the second host when this returns.
func (c *cluster) volume(ctx context.Context, name string, sizeBytes int64, mirrored bool) (url string, err error) {
	owner := c.hosts[0]
	if url, err = owner.volume(ctx, name, sizeBytes); err != nil {
		return "", err
	}
	if !mirrored {
		_, err = owner.client(ctx, "placement", "set", name, "--copies", "1")
		return url, err
	}
	if _, err := owner.client(ctx, "placement", "set", name, "--mode", "sync", "--replicas", c.sites[1]); err != nil {
		return "", err
	}
	return url, owner.proc.await(ctx, func(ctx context.Context) error {
		_, err := c.inSyncSince(ctx, name)
		return err
	})
}

// inSyncSince returns when the in-sync set of a volume has last changed, or an error if the copy is not in it.
func (c *cluster) inSyncSince(ctx context.Context, name string) (time.Time, error) {
	var info struct {
		Where struct {
			Protection struct {
				InSync []string  `json:"in_sync"`
				Since  time.Time `json:"since"`
			} `json:"protection"`
		} `json:"where"`
	}
	if err := c.ask(ctx, &info, "volume", "info", name); err != nil {
		return time.Time{}, err
	}
	if p := info.Where.Protection; !slices.Contains(p.InSync, c.sites[1]) {
		return time.Time{}, fmt.Errorf("the copy of volume %s is not in sync", name)
	}
	return info.Where.Protection.Since, nil
}

// keptBytes returns the most that a host keeps of a volume, with its older versions.
func (c *cluster) keptBytes(ctx context.Context, name string) (most int64, err error) {
	var space struct {
		Volumes []struct {
			Use struct {
				LiveBytes int64 `json:"live_bytes"`
				HeldBytes int64 `json:"held_bytes"`
			} `json:"use"`
		} `json:"volumes"`
	}
	err = c.ask(ctx, &space, "df", name)
	for _, v := range space.Volumes {
		most = max(most, v.Use.LiveBytes+v.Use.HeldBytes)
	}
	return most, err
}

// roundTripToCopy returns what the owner has measured. The emulated link adds a little to the one that was asked for.
func (c *cluster) roundTripToCopy(ctx context.Context) (time.Duration, error) {
	var list struct {
		Hosts []struct {
			Name  string  `json:"name"`
			RTTMs float64 `json:"rtt_ms"`
		} `json:"hosts"`
	}
	err := c.ask(ctx, &list, "host", "ls")
	for _, h := range list.Hosts {
		if h.Name == "host1" {
			return time.Duration(h.RTTMs * float64(time.Millisecond)), nil
		}
	}
	return 0, errors.Join(err, errors.New("the owner does not list the host of the copy"))
}

// ask runs a command at the first host, and decodes its result.
func (c *cluster) ask(ctx context.Context, result any, args ...string) error {
	text, err := c.hosts[0].client(ctx, append([]string{"--json"}, args...)...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), result); err != nil {
		return fmt.Errorf("read the result of scstore %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// cpuSeconds returns what all hosts have used so far.
func (c *cluster) cpuSeconds() (sum float64) {
	for _, h := range c.hosts {
		sum += h.usage().cpuSeconds
	}
	return sum
}
