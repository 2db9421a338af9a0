package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/propagate/quicnet"
)

// Times of the comparison of histories.
const (
	pastPeriod  = 5 * time.Second // between two requests about a group with new entries
	pastIdle    = time.Minute     // between two requests about any other group
	pastFresh   = 2 * time.Minute // after a start, during which every group is checked each pastPeriod
	pastTimeout = 4 * time.Second // for an answer
)

// A request of KindPast or KindEntries is 8 bytes of group and 16 bytes for each moment: 8 of
// index and 8 of digest. The answer is one byte, a consensus.Verdict; for KindEntries, 16
// bytes with the answering host's moment at the newest entry follow.
const (
	pastHeadBytes = 8
	momentBytes   = 16
)

// compared is the state of the comparison for one group.
type compared struct {
	moment consensus.Moment
	term   uint64
	at     time.Time // zero: compare at the next tick
	tries  int       // without a final verdict
	told   bool      // another host has reported a contradiction
}

// due reports whether to compare again: when there are new entries or a new leader, or
// after a minute. A host that has just started compares more often, because an old copy of
// a folder shows after a start.
func (p *compared) due(m consensus.Moment, term uint64, fresh bool, now time.Time) bool {
	return fresh || p.at.IsZero() || m != p.moment || term != p.term || now.Sub(p.at) >= pastIdle
}

// mindPast compares this host's history with that of other hosts, until Close. It ends this
// host if a majority contradicts it: a disk was set back to an older copy, this host's or
// others' (see consensus.Moment). The first request is sent before this host can win an
// election, and before it serves anything.
func (c *Cluster) mindPast() {
	started, known := time.Now(), map[meta.GroupID]*compared{}
	for _, g := range groups.All() {
		known[g] = &compared{}
	}
	ticker := time.NewTicker(pastPeriod)
	defer ticker.Stop()
	for {
		var asking sync.WaitGroup
		for g, p := range known {
			asking.Go(func() { c.askPast(g, p, time.Since(started) < pastFresh) })
		}
		asking.Wait()
		select {
		case <-ticker.C:
		case <-c.doubted:
		case <-c.ctx.Done():
			return
		}
	}
}

// askPast sends a request to the leader of a group, or to another host if there is no
// leader or it did not answer. A leader only does so if another host contradicts it.
func (c *Cluster) askPast(g meta.GroupID, p *compared, fresh bool) {
	moments, err := c.raft.Moments(g)
	l, failed := c.raft.Leader(g)
	if err != nil || failed != nil || len(moments) == 0 || l.Here && !c.contradicted(g) || !p.due(moments[0], l.Term, fresh, time.Now()) {
		return
	}
	judges := c.judges(l)
	if len(judges) == 0 {
		return
	}
	judge := judges[p.tries%len(judges)]
	verdict, err := c.judged(judge, g, moments)
	if err != nil {
		p.tries, p.at = p.tries+1, time.Time{}
		c.log.Debug("histories not compared", "group", uint64(g), "with", judge.Name, "err", err)
		return
	}
	if verdict != consensus.VerdictOther {
		*p = compared{moment: moments[0], term: l.Term, at: time.Now()}
		return
	}
	p.tries, p.at = p.tries+1, time.Time{}
	if against := c.pollPast(g, judges, moments); !p.told && c.Failure() == nil {
		p.told = true
		c.log.Error("histories of hosts differ; a majority decides which is wrong", "group", uint64(g), "others", against)
	}
}

// judges returns the hosts to ask about a group, its leader first.
func (c *Cluster) judges(l consensus.Leader) (list []meta.Host) {
	leader := l.Disk.Disk()
	for _, h := range c.view.Load().BySeniority() {
		switch h.Disk {
		case c.disk:
		case leader:
			list = append([]meta.Host{h}, list...)
		default:
			list = append(list, h)
		}
	}
	return list
}

// pollPast is called when one host contradicts this one. It asks all others, and ends this
// host if most voters contradict it. They then also report this host as different. It
// returns the hosts that contradict it.
func (c *Cluster) pollPast(g meta.GroupID, judges []meta.Host, moments []consensus.Moment) string {
	var asked sync.WaitGroup
	verdicts := make([]consensus.Verdict, len(judges))
	for i, h := range judges {
		asked.Go(func() {
			var err error
			if verdicts[i], err = c.judged(h, g, moments); err != nil {
				c.log.Debug("histories not compared", "group", uint64(g), "with", h.Name, "err", err)
			}
		})
	}
	asked.Wait()
	voters := c.leaders.Voters(g)
	var against []string
	for i, h := range judges {
		if verdicts[i] == consensus.VerdictOther && slices.Contains(voters, h.Disk) {
			against = append(against, h.Name)
		}
	}
	names := strings.Join(against, ", ")
	if 2*len(against) > len(voters) {
		c.fail(consensus.OtherPast(g, moments[0].Index, names))
	}
	return names
}

// judged asks a host to judge this host's history of a group. If their digests differ, the
// entries decide. A host of release 0.1 only has digests.
func (c *Cluster) judged(h meta.Host, g meta.GroupID, moments []consensus.Moment) (consensus.Verdict, error) {
	b, err := c.requestPast(h, g, quicnet.KindPast, moments, 1)
	if err != nil {
		return 0, err
	}
	if v := consensus.Verdict(b[0]); v != consensus.VerdictOther {
		return v, nil
	}
	entries, err := c.raft.Entries(g)
	if err != nil || len(entries) == 0 {
		return consensus.VerdictOther, err
	}
	b, err = c.requestPast(h, g, quicnet.KindEntries, entries, 1+momentBytes)
	l, failed := c.raft.Leader(g)
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		return consensus.VerdictOther, nil
	case err != nil && failed == nil && l.Here: // it can't follow this leader, whose entries are different then
		return consensus.VerdictOther, nil
	case err != nil:
		return 0, err
	case consensus.Verdict(b[0]) != consensus.VerdictSame:
		return consensus.VerdictOther, nil
	}
	if failed == nil && l.Disk.Disk() == h.Disk && c.raft.Adopt(g, parseMoment(b[1:])) {
		c.log.Info("this host and the leader computed other digests of the same history; this host adopts the leader's", "group", uint64(g))
	}
	return consensus.VerdictSame, nil
}

// requestPast sends a request about the history of a group. The answer has this length and
// begins with a verdict.
func (c *Cluster) requestPast(h meta.Host, g meta.GroupID, kind quicnet.Kind, moments []consensus.Moment, length int) ([]byte, error) {
	disk, err := h.Disk.Store()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.ctx, pastTimeout)
	defer cancel()
	b, err := c.net.Request(ctx, disk, quicnet.ClassRaft, kind, encodePast(g, moments))
	if err != nil {
		return nil, err
	}
	if len(b) != length || !consensus.Verdict(b[0]).Valid() {
		return nil, fmt.Errorf("verdict of %d bytes, or an unknown one: %w", len(b), scstore.ErrInvalid)
	}
	return b, nil
}

// answerPast compares another host's history with this host's.
func (c *Cluster) answerPast(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, moments, err := c.askedPast(from, request)
	if err != nil {
		return nil, err
	}
	verdict, err := c.raft.Compare(ctx, g, moments)
	if err != nil {
		return nil, err
	}
	c.notePast(from.Disk.Disk(), g, moments[0], verdict)
	return []byte{byte(verdict)}, nil
}

// answerEntries compares another host's log with this host's.
func (c *Cluster) answerEntries(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, entries, err := c.askedPast(from, request)
	if err != nil {
		return nil, err
	}
	verdict, at, err := c.raft.CompareEntries(ctx, g, entries)
	if err != nil {
		return nil, err
	}
	if verdict == consensus.VerdictSame {
		c.notePast(from.Disk.Disk(), g, at, verdict)
	}
	return appendMoment([]byte{byte(verdict)}, at), nil
}

// askedPast parses another host's request, unless this host still starts.
func (c *Cluster) askedPast(from quicnet.Peer, request []byte) (meta.GroupID, []consensus.Moment, error) {
	if !c.open.Load() {
		return 0, nil, fmt.Errorf("%s asks while this host starts: %w", from.Host, scstore.ErrBusy)
	}
	return parsePast(request)
}

// notePast records hosts whose history differs from this host's: for Status, and because
// this host may be the wrong one.
func (c *Cluster) notePast(d meta.HostID, g meta.GroupID, m consensus.Moment, verdict consensus.Verdict) {
	c.mu.Lock()
	group, known := c.strayed[d]
	switch {
	case verdict == consensus.VerdictOther:
		c.strayed[d] = g
	case known && group == g: // that host was corrected
		delete(c.strayed, d)
	}
	c.mu.Unlock()
	if verdict != consensus.VerdictOther || known {
		return
	}
	c.log.Error("the history of a host differs from this host's", "host", c.HostName(d), "group", uint64(g), "entry", m.Index)
	select {
	case c.doubted <- struct{}{}:
	default:
	}
}

// contradicted reports whether some host's history of a group differs from this host's.
func (c *Cluster) contradicted(g meta.GroupID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(c.strayed)), g)
}

// hasStrayed reports whether a disk's history is known to differ from this host's.
func (c *Cluster) hasStrayed(d meta.HostID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.strayed[d]
	return ok
}

// forgetPast forgets the history of a host that was removed.
func (c *Cluster) forgetPast(d meta.HostID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.strayed, d)
}

// encodePast encodes a request of KindPast.
func encodePast(g meta.GroupID, moments []consensus.Moment) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(g))
	for _, m := range moments {
		b = appendMoment(b, m)
	}
	return b
}

func appendMoment(b []byte, m consensus.Moment) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, m.Index), m.Digest)
}

func parseMoment(b []byte) consensus.Moment {
	return consensus.Moment{Index: binary.BigEndian.Uint64(b), Digest: binary.BigEndian.Uint64(b[8:])}
}

// parsePast parses a request of KindPast. Errors: ErrInvalid.
func parsePast(b []byte) (meta.GroupID, []consensus.Moment, error) {
	rest := len(b) - pastHeadBytes
	if rest < momentBytes || rest%momentBytes != 0 || rest/momentBytes > consensus.MaxAsked {
		return 0, nil, fmt.Errorf("request of %d bytes: %w", len(b), scstore.ErrInvalid)
	}
	g := meta.GroupID(binary.BigEndian.Uint64(b))
	var moments []consensus.Moment
	for at := range slices.Chunk(b[pastHeadBytes:], momentBytes) {
		m := parseMoment(at)
		if n := len(moments); m.Index == 0 || n > 0 && m.Index >= moments[n-1].Index {
			return 0, nil, fmt.Errorf("moments do not fall: %w", scstore.ErrInvalid)
		}
		moments = append(moments, m)
	}
	return g, moments, nil
}
