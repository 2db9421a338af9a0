package consensus

import (
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

const (
	// campaignEvery is how often an Alone group is told to elect itself until it has.
	campaignEvery = 5 * time.Millisecond
	// campaignFor limits that. By then the group's own timer has elected it.
	campaignFor = 3 * time.Second
)

// campaign makes an Alone group elect itself at once. The election timer would only cause a
// delay, because no other member could lead. The message is the one with which a resigning
// leader tells its successor to campaign. The library ignores it while a change of members
// is decided but not applied, as at the first start of a group, so it is sent repeatedly.
func (c *Cluster) campaign(g *group) {
	message := pb.MessageBatch{
		DeploymentId: deployment(c.options.Cluster), BinVer: raftio.TransportBinVersion,
		Requests: []pb.Message{{Type: pb.TimeoutNow, ShardID: uint64(g.id), From: uint64(g.self()), To: uint64(g.self())}},
	}
	for begun := time.Now(); time.Since(begun) < campaignFor; {
		if l, err := c.Leader(g.id); err != nil || l.Known() {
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
