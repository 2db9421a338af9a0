package consensus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/lni/vfs"

	"scstore"
	"scstore/consensus/meta"
)

// GroupLog is what a host's folder has of the log of one group.
type GroupLog struct {
	Group     scstore.GroupID
	Compacted uint64 // a snapshot has replaced the entries up to this index
	Entries   []LogEntry
	State     *meta.State // after the last entry that the host knows to be decided
}

// LogEntry is one entry of a GroupLog. An entry without commands and without a member begins the term of a new leader.
type LogEntry struct {
	Index, Term uint64
	Decided     bool // as far as this host has heard; a later leader may have kept or replaced any other entry
	Commands    []meta.Command
	Results     []meta.Result // one for each command of a decided entry
	Member      *LoggedMember
}

// LoggedMember is a change of the members of a group.
type LoggedMember struct {
	Replica        uint64
	Disk           scstore.DiskID // empty if it is removed
	Votes, Removed bool
}

// ReadLog reads the entries in the folder of a Cluster that no process has open. It applies them again to learn their
// results. It changes nothing in the folder. Errors: those of Check.
func ReadLog(ctx context.Context, dir string, cluster scstore.ClusterID, disk scstore.StoreID, groups []Group) (logs []GroupLog, err error) {
	type place struct {
		group scstore.GroupID
		index uint64
	}
	var mu sync.Mutex
	results := map[place][]meta.Result{}
	applied := func(g scstore.GroupID, index uint64, list []meta.Result) {
		mu.Lock()
		defer mu.Unlock()
		results[place{g, index}] = list
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	copied, err := copyToMemory(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // openStopped explains that
		return nil, err
	}
	c, err := openStopped(ctx, dir, ClusterOptions{Cluster: cluster, Disk: disk, FS: copied, applied: applied}, groups)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	for _, g := range groups {
		log, err := readGroup(ctx, c, g.ID)
		if err != nil {
			return nil, fmt.Errorf("read the log of group %d: %w", g.ID, err)
		}
		mu.Lock()
		for i, e := range log.Entries {
			log.Entries[i].Results = results[place{g.ID, e.Index}]
		}
		mu.Unlock()
		logs = append(logs, log)
	}
	return logs, nil
}

// copyToMemory returns a copy of a folder under the same path. The library rewrites files when it opens them, and the
// folder may be evidence, or on a disk that is full or read-only.
func copyToMemory(dir string) (vfs.FS, error) {
	memory := vfs.NewMem()
	return vfs.Wrap(roomy{memory}, noErrors{}), fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		path := filepath.Join(dir, name)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return memory.MkdirAll(path, 0o700)
		case name == ballastName:
			return nil
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return writeSmall(memory, path, content)
	})
}

// roomy reports free space, without which the library prints errors.
type roomy struct{ vfs.FS }

func (roomy) GetDiskUsage(string) (vfs.DiskUsage, error) {
	const plenty = 1 << 40
	return vfs.DiskUsage{AvailBytes: plenty, TotalBytes: plenty}, nil
}

func readGroup(ctx context.Context, c *Cluster, id scstore.GroupID) (GroupLog, error) {
	out := GroupLog{Group: id}
	if err := c.AwaitDecided(ctx, id); err != nil {
		return out, err
	}
	if err := c.View(id, func(s *meta.State) { out.State = s }); err != nil { // without a leader, nothing changes it any more
		return out, err
	}
	var stored []pb.Entry
	var state pb.State
	if err := c.call(func(host *dragonboat.NodeHost) error {
		log, err := host.GetLogReader(uint64(id))
		if err != nil {
			return err
		}
		state, _ = log.NodeState()
		first, last := log.GetRange()
		out.Compacted = max(first-1, log.Snapshot().Index)
		for next := out.Compacted + 1; next <= last; {
			entries, err := log.Entries(next, last+1, MaxSharedBytes)
			if err != nil || len(entries) == 0 {
				return err
			}
			stored = append(stored, entries...)
			next += uint64(len(entries))
		}
		return nil
	}); err != nil {
		return out, err
	}
	for _, raw := range stored {
		e, err := parseStored(raw, c.options.Cluster)
		if err != nil {
			return out, fmt.Errorf("entry %d: %w", raw.Index, err)
		}
		e.Decided = raw.Index <= state.Commit
		out.Entries = append(out.Entries, e)
	}
	return out, nil
}

// parseStored parses an entry as the library stores it.
func parseStored(raw pb.Entry, cluster scstore.ClusterID) (LogEntry, error) {
	e := LogEntry{Index: raw.Index, Term: raw.Term}
	switch {
	case len(raw.Cmd) == 0:
		return e, nil
	case raw.Type == pb.ConfigChangeEntry:
		var change pb.ConfigChange
		if err := change.Unmarshal(raw.Cmd); err != nil {
			return e, fmt.Errorf("%v: %w", err, scstore.ErrCorrupt)
		}
		e.Member = &LoggedMember{Replica: change.ReplicaID, Disk: scstore.DiskID(change.Address), Votes: change.Type == pb.AddNode, Removed: change.Type == pb.RemoveNode}
		return e, nil
	case raw.Type == pb.EncodedEntry:
		raw.Cmd = raw.Cmd[1:] // the library's header names a compression, which is turned off
	}
	content, err := parseEntry(raw.Cmd, cluster)
	e.Commands = content.commands
	return e, err
}
