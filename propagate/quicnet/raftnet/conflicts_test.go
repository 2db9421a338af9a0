package raftnet

import (
	"context"
	"encoding/binary"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// partition drops the messages of one replica, and records the entries that were rejected.
type partition struct {
	mu       sync.Mutex
	cut      uint64 // 0: none
	rejected map[uint64]bool
}

func (p *partition) cutOff(replica uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = replica
}

func (p *partition) filter(batch raftpb.MessageBatch) raftpb.MessageBatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	var kept []raftpb.Message
	for _, m := range batch.Requests {
		if m.From == p.cut || m.To == p.cut {
			continue
		}
		if m.Type == raftpb.ReplicateResp && m.Reject {
			p.rejected[m.LogIndex] = true
		}
		kept = append(kept, m)
	}
	batch.Requests = kept
	return batch
}

// partitioned is a factory whose messages pass through a partition.
type partitioned struct {
	*Factory
	partition *partition
}

func (p partitioned) Create(c config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return p.Factory.Create(c, func(batch raftpb.MessageBatch) { messages(p.partition.filter(batch)) }, chunks)
}

func setBit(n int) []byte { return binary.BigEndian.AppendUint64(nil, 1<<n) }

// lead makes a replica the leader.
func lead(t *testing.T, host *dragonboat.NodeHost, replica uint64) {
	t.Helper()
	retry(t, "transfer the leadership", func(context.Context) error {
		leader, _, known, err := host.GetLeaderID(testShard)
		if err != nil || known && leader == replica {
			return err
		}
		if err := host.RequestLeaderTransfer(testShard, replica); err != nil {
			return err
		}
		return dragonboat.ErrSystemBusy // look again
	})
}

// TestConflicts_AFormerLeaderCatchesUpInFewRoundTrips runs the real library. Without the
// lowered hints, the search takes a round trip for each entry that was never committed.
func TestConflicts_AFormerLeaderCatchesUpInFewRoundTrips(t *testing.T) {
	const uncommitted = 200
	w := newWorld(t)
	p := &partition{rejected: map[uint64]bool{}}
	members := map[uint64]dragonboat.Target{1: Target(disk(1)), 2: Target(disk(2)), 3: Target(disk(3))}
	hosts := map[uint64]*dragonboat.NodeHost{}
	for n := byte(1); n <= 3; n++ {
		host := raftHost(t, partitioned{w.host(t, n), p}, n)
		options := replica(n)
		options.CheckQuorum = false // so that the leader takes proposals for as long as it is cut off
		if err := host.StartReplica(members, false, newBits, options); err != nil {
			t.Fatal(err)
		}
		hosts[uint64(n)] = host
	}
	commit := func(host *dragonboat.NodeHost, bit int) {
		retry(t, "propose", func(ctx context.Context) error {
			_, err := host.SyncPropose(ctx, host.GetNoOPSession(testShard), setBit(bit))
			return err
		})
	}
	commit(hosts[1], 0)
	lead(t, hosts[1], 1)
	commit(hosts[1], 0)

	p.cutOff(1)
	for range uncommitted {
		retry(t, "propose in vain", func(context.Context) error {
			_, err := hosts[1].Propose(hosts[1].GetNoOPSession(testShard), setBit(1), time.Minute)
			return err
		})
	}
	lead(t, hosts[2], 2)
	for range uncommitted {
		commit(hosts[2], 2)
	}
	lead(t, hosts[3], 3) // a new leader starts its search at the end of its log
	commit(hosts[3], 3)
	p.cutOff(0)

	retry(t, "read at the former leader", func(ctx context.Context) error {
		got, err := hosts[1].SyncRead(ctx, testShard, nil)
		if want := uint64(0b1101); err == nil && got != want {
			t.Errorf("the former leader reads %b, want %b", got, want)
		}
		return err
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.rejected) > uncommitted/5 {
		t.Errorf("the search compared %d entries, for %d that were never committed", len(p.rejected), uncommitted)
	}
}

func TestConflicts_ChangeOnlyTheHintOfAConflict(t *testing.T) {
	rejection := func(term, index, last uint64) raftpb.Message {
		return raftpb.Message{Type: raftpb.ReplicateResp, ShardID: 1, From: 2, Reject: true, Term: term, LogIndex: index, Hint: last}
	}
	searches := conflicts{}
	for _, step := range []struct {
		name    string
		message raftpb.Message
		want    uint64
	}{
		{"a follower that is only behind", rejection(3, 500, 100), 100},
		{"the first conflict", rejection(3, 100, 100), 99},
		{"the second", rejection(3, 99, 100), 97},
		{"the second, repeated", rejection(3, 99, 100), 97},
		{"the third", rejection(3, 97, 100), 93},
		{"near the start of the log", rejection(3, 5, 100), 0},
		{"another term", rejection(4, 90, 100), 89},
		{"an acceptance", raftpb.Message{Type: raftpb.ReplicateResp, LogIndex: 5, Hint: 7}, 7},
		{"a refused vote", raftpb.Message{Type: raftpb.RequestVoteResp, Reject: true, Hint: 7}, 7},
	} {
		searches.hasten(&step.message)
		if step.message.Hint != step.want {
			t.Errorf("%s: the hint is %d, want %d", step.name, step.message.Hint, step.want)
		}
	}
}
