package consensus

import (
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"scstore"
)

const (
	// campaignEvery is how often a replica is told to campaign until it does.
	campaignEvery = 5 * time.Millisecond
	// campaignFor limits that for an Alone group. By then the group's own timer has elected it.
	campaignFor = 3 * time.Second
)

// campaign makes an Alone group elect itself at once. The election timer would only cause a
// delay, because no other member could lead. The message is the one with which a resigning
// leader tells its successor to campaign. The library ignores it while a change of members
// is decided but not applied, as at the first start of a group, so it is sent repeatedly.
func (c *Cluster) campaign(g *group) {
	order := pb.Message{Type: pb.TimeoutNow, ShardID: uint64(g.id), From: uint64(g.self()), To: uint64(g.self())}
	c.repeatOrder(order, campaignFor, func(l Leader) bool { return !l.Known() })
}

// noteTransfers repeats the message with which a resigning leader tells this host to campaign. The library ignores it
// while any entry is decided but not applied, which is usual under load. The leader sends it only once, and then refuses
// proposals for a whole election time. To Raft the repetitions are duplicates, which it drops once their term is over.
func (c *Cluster) noteTransfers(batch pb.MessageBatch) {
	if batch.DeploymentId != deployment(c.options.Cluster) {
		return
	}
	for i := range batch.Requests {
		if batch.Requests[i].Type == pb.TimeoutNow {
			c.succeed(batch.Requests[i])
		}
	}
}

// succeed repeats a leader's order to campaign in the background, for as long as that one leads.
func (c *Cluster) succeed(order pb.Message) {
	leave, err := c.enter() // so that Close waits for the goroutine
	if err != nil {
		return
	}
	defer leave()
	g, err := c.group(scstore.GroupID(order.ShardID))
	if err != nil || g.succeeding.Swap(true) {
		return
	}
	c.loops.Go(func() {
		defer g.succeeding.Store(false)
		if sleep(c.ctx, campaignEvery) == nil {
			c.repeatOrder(order, transferRetry, func(l Leader) bool { return l.Known() && l.Term == order.Term })
		}
	})
}

// repeatOrder hands an order to campaign to the library for as long as it is needed, or until the limit.
func (c *Cluster) repeatOrder(order pb.Message, limit time.Duration, needed func(Leader) bool) {
	message := pb.MessageBatch{
		DeploymentId: deployment(c.options.Cluster), BinVer: raftio.TransportBinVersion,
		Requests: []pb.Message{order},
	}
	for begun := time.Now(); time.Since(begun) < limit; {
		if l, err := c.Leader(scstore.GroupID(order.ShardID)); err != nil || !needed(l) {
			return
		}
		leave, err := c.enter()
		if err != nil {
			return
		}
		if deliver := c.deliver.Load(); deliver != nil {
			(*deliver)(message)
		}
		leave()
		if sleep(c.ctx, campaignEvery) != nil {
			return
		}
	}
}

// keepHandler stores the function through which the library receives messages.
func (c *Cluster) keepHandler(messages raftio.MessageHandler) { c.deliver.Store(&messages) }
