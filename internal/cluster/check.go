package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
	"scstore/propagate/quicnet/authority"
)

// Finding is a problem with a file of a stopped host.
type Finding struct {
	Path   string
	Err    error // with a hint
	Healed bool  // another copy is intact: the next start repairs it
}

// Check examines the cluster part of a folder without changing it: cluster.json and its
// copy, the keys, the log. store is the id of the folder's store. read is called with the
// state of each group, as far as the log is readable.
func Check(ctx context.Context, dir string, store scstore.StoreID, read func(meta.GroupID, *meta.State)) (findings []Finding) {
	var now clusterfile.Content
	var lost []Finding
	for _, name := range clusterfile.Names() {
		p, err := clusterfile.Read(dir, name, store)
		switch {
		case err == nil && p.Number > now.Number:
			now = p
		case err == nil:
		case errors.Is(err, scstore.ErrCorrupt), errors.Is(err, fs.ErrNotExist):
			lost = append(lost, Finding{Path: filepath.Join(dir, name), Err: err})
		default:
			findings = append(findings, Finding{Path: filepath.Join(dir, name), Err: err})
		}
	}
	for _, f := range lost {
		f.Healed = now.Format > 0
		if !f.Healed {
			f.Err = scstore.Hint(f.Err, "restore the file to its state when this host last stopped")
		}
		findings = append(findings, f)
	}
	if now.Format == 0 || now.Stage != clusterfile.StageMember {
		return findings
	}
	keys := filepath.Join(dir, keysName)
	id, err := authority.Check(keys)
	if err == nil && (id.Disk != store || id.Cluster != scstore.ClusterID(now.Cluster)) {
		err = scstore.Hint(fmt.Errorf("the keys belong to %s: %w", id, scstore.ErrInvalid), "restore these files from the same backup of this host")
	}
	if errors.Is(err, scstore.ErrNotFound) {
		err = scstore.Hint(err, "create a token on another host (scstore host token), and run %s on this one; nothing else is lost", shell.Host().Join())
	}
	if err != nil {
		findings = append(findings, Finding{Path: keys, Err: err})
	}
	raft := filepath.Join(dir, raftName)
	err = consensus.Check(ctx, raft, scstore.ClusterID(now.Cluster), store, now.Replicas(), read)
	if err != nil {
		findings = append(findings, Finding{Path: raft, Err: err})
	}
	return findings
}

// ReadLog reads the entries of the log in a folder that the caller has locked. Errors: ErrCorrupt, ErrVersion.
func ReadLog(ctx context.Context, dir string, store scstore.StoreID) ([]consensus.GroupLog, error) {
	file, err := clusterfile.Open(dir, store, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	p := file.Get()
	return consensus.ReadLog(ctx, filepath.Join(dir, raftName), scstore.ClusterID(p.Cluster), store, p.Replicas())
}

// Exists reports whether the folder has any of the files of a cluster's member, even if it
// did not finish joining.
func Exists(dir string) (bool, error) {
	for _, name := range []string{clusterfile.Name, clusterfile.CopyName, filepath.Join(keysName, authority.HostFile), raftName} {
		_, err := os.Stat(filepath.Join(dir, name))
		switch {
		case err == nil:
			return true, nil
		case !errors.Is(err, fs.ErrNotExist):
			return false, fmt.Errorf("look for %s: %w", name, err)
		}
	}
	return false, nil
}
