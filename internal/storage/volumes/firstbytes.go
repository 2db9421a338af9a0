package volumes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
)

// Until a file has its volume, the host that made it is its owner. So the file can be promoted if that host is lost, and what it had
// becomes a branch when it returns.

// promoteUnpublished promotes a file whose first bytes may be at a silent host: it gives the file an empty volume. done is false for
// any other name.
func (m *Mover) promoteUnpublished(ctx context.Context, name string, req api.Promote) (out api.PromoteReport, done bool, err error) {
	inode, isEmpty := m.names.emptyFile(api.KindVolume, name)
	if !isEmpty {
		return out, false, nil
	}
	if err := m.files.Publish(ctx, inode.ID); !errors.Is(err, scstore.ErrUnreachable) {
		return out, false, err
	}
	maker, _, err := m.files.makerOf(inode.ID)
	to := m.Here
	if err == nil && req.To != "" {
		to, err = m.target(ctx, HostQuery{Name: name, To: req.To})
	}
	if err != nil {
		return out, false, err
	}
	out = api.PromoteReport{
		Volume: name, DryRun: req.DryRun, Owner: maker.Name, To: m.hostName(to), Anew: true, Fence: 1,
		Reachable: []string{m.hostName(to)}, Silent: []string{maker.Name}, Unknown: "what its owner wrote and did not commit",
	}
	if req.DryRun {
		return out, true, nil
	}
	if !req.LoseEverything {
		return api.PromoteReport{}, false, errSilentMaker(maker)
	}
	if err = m.files.createEmpty(ctx, inode); err == nil && to != m.Here {
		_, err = m.Move(ctx, name, api.Move{To: req.To}, nil)
		out.Fence++
	}
	return out, true, err
}

// createEmpty gives a file a volume without content, which this host owns.
func (v *FileVolumes) createEmpty(ctx context.Context, inode scstore.Inode) (err error) {
	if inode.Group, err = v.Create(ctx, inode.ID); err != nil {
		return err
	}
	use, err := v.Open(ctx, inode, true)
	if err != nil {
		return err
	}
	_, err = file.Create(use.Device, file.Trailer{MtimeNs: inode.MtimeNs})
	if err == nil {
		err = v.Tree.SetContent(ctx, inode.ID, inode.Group)
	}
	if err == nil {
		err = v.Protect(ctx, inode)
	}
	return errors.Join(err, use.Release())
}

// IsOriginal is that of files.Volumes.
func (v *FileVolumes) IsOriginal(ctx context.Context, inode scstore.Inode) (yes bool, err error) {
	err = v.Log.Read(ctx, inode.Group, func(s *meta.State) {
		r, _ := s.Get(inode.ID)
		yes = r.Holder == v.Here && r.Fence%meta.EraFences == 1
	})
	return yes, err
}

// KeepFirstBytes is that of files.Volumes.
func (v *FileVolumes) KeepFirstBytes(ctx context.Context, inode scstore.Inode, fill func(io.WriterAt) error) error {
	if err := v.discard(ctx, inode); err != nil {
		return err
	}
	for _, g := range []meta.GroupID{meta.GroupNamespace, inode.Group} {
		if _, err := v.Log.Raise(ctx, g, meta.LevelFirstBytes); err != nil {
			return err
		}
	}
	op := meta.KeepFirstBytes{ID: inode.ID, Disk: v.Here, CreatedAtMs: wallclock.Now().UnixMilli()}
	same := sha256.Sum256(fmt.Append(nil, "first bytes", inode.ID, v.Here)) // at each attempt, also after a crash
	copy(op.Branch[:], same[:])
	if err := v.Replicas.KeepFirstBytes(ctx, inode.Group, op, file.Capacity, fill); err != nil {
		return err
	}
	name := v.records.nameOf(inode.ID)
	v.Logger.Warn("what was first written to a file here is a branch, because another host has taken the file over", "file", name)
	v.Diverged(ctx, name, name+meta.BranchSuffix(0))
	return nil
}
