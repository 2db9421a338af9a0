package consensus_test

import (
	"os"
	"path/filepath"
	"testing"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

func TestReadLog_HasTheEntriesAfterASnapshotWithTheirResults(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, moved := filepath.Join(t.TempDir(), "raft"), filepath.Join(t.TempDir(), "raft")
	next := 0
	open := func(snapshotEntries int) *consensus.Cluster {
		c, err := openReal(t, dir, func(o *consensus.ClusterOptions) { o.SnapshotEntries = snapshotEntries })
		must(err)
		testkit.Eventually(t, "it leads", func() bool { l, _ := c.Leader(theGroup); return l.Here })
		return c
	}
	create := func(c *consensus.Cluster) {
		next++
		_, err := c.Propose(t.Context(), theGroup, createVolume(next))
		must(err)
	}
	c := open(5)
	testkit.Eventually(t, "there is a snapshot", func() bool {
		create(c)
		snapshots, _ := filepath.Glob(filepath.Join(dir, "*/*/snapshot-part-*/*/snapshot-????????????????"))
		return len(snapshots) > 0
	})
	must(c.Close())
	c = open(10_000)
	create(c)
	must(c.Close())
	must(os.Rename(dir, moved))

	logs, err := consensus.ReadLog(t.Context(), moved, theCluster, scstore.StoreID{0: 0xd0, 15: 1}, []consensus.Group{{ID: theGroup, Replica: 1}})
	must(err)
	log := logs[0]
	if log.Compacted == 0 || log.Entries[0].Index != log.Compacted+1 {
		t.Errorf("%d entries are compacted, and the first one shown is %d", log.Compacted, log.Entries[0].Index)
	}
	if last := log.Entries[len(log.Entries)-1]; !last.Decided || last.Commands[0] != createVolume(next) || last.Results[0].Code != meta.CodeOK {
		t.Errorf("the last entry is %+v", last)
	}
}
