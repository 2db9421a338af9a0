package volumes

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/storage/catalog"
)

// The modes that releases up to 0.6 gave to volumes and images. Every user of a mount could read them.
const (
	formerVolumeMode = 0o644
	formerImageMode  = 0o444
)

// upgradePoll is the time between two checks whether the last host has been upgraded.
const upgradePoll = 5 * time.Second

// FormerModes makes the disks and images private that have the default mode of an earlier release.
//
// The stored modes are changed once, when all hosts are upgraded, because until then hosts create more such disks. That may take
// long, and needs a quorum. So until the tree records that it is done, this host treats those modes as private ones. Afterwards they
// are modes like any other, which a user has chosen.
//
// A host that has run an earlier release after that, as after a downgrade, has the change repeated when it is upgraded.
//
// The files that programs have made in a mount are no disks. They have got their modes from those programs.
type FormerModes struct {
	*state
	started  time.Time
	upgraded atomic.Bool // an earlier release has run this host last, and the tree may not know that yet
}

func newFormerModes(st *state) *FormerModes {
	fm := &FormerModes{state: st, started: wallclock.Now()}
	fm.upgraded.Store(st.Migrated != nil)
	return fm
}

// ModeOf returns the mode that counts for an inode.
func (fm *FormerModes) ModeOf(inode scstore.Inode) uint16 {
	if !mayBeFormer(inode) || fm.isDone() {
		return inode.Mode
	}
	return fm.migratedMode(inode)
}

func mayBeFormer(inode scstore.Inode) bool {
	return inode.Group != 0 && (inode.Mode == formerVolumeMode || inode.Mode == formerImageMode)
}

// isDone reports whether the stored modes were changed after this host last ran an earlier release.
func (fm *FormerModes) isDone() bool {
	at, done := fm.Tree.PrivateSince()
	return done && (!fm.upgraded.Load() || at.After(fm.started))
}

// migratedMode returns the mode for a file that an earlier release has stored. One whose record has not arrived may be a disk.
func (fm *FormerModes) migratedMode(inode scstore.Inode) uint16 {
	if !mayBeFormer(inode) {
		return inode.Mode
	}
	r, known := fm.recordOf(inode)
	isImage := r.Kind == meta.KindImage && inode.Mode == formerImageMode
	isDisk := r.Kind == meta.KindVolume && inode.Mode == formerVolumeMode && r.SizeBytes != file.Capacity
	if !known || isImage || isDisk {
		return privateMode
	}
	return inode.Mode
}

// recordOf returns the record of a file, from the group that its inode names or from one to which it has gone.
func (fm *FormerModes) recordOf(inode scstore.Inode) (r meta.Record, known bool) {
	g := inode.Group
	for tries := 0; g != 0 && !known && tries < cluster.VolumeGroups; tries++ {
		_ = fm.Log.View(g, func(s *meta.State) { // the log only fails when the host ends
			moved := false
			if g, moved = s.Forwarded(inode.ID); !moved {
				r, known = s.Get(inode.ID)
			}
		})
	}
	return r, known
}

// Task returns the background work that changes the stored modes. The leader of the namespace does it.
func (fm *FormerModes) Task() control.Runnable {
	return control.NewQueue(control.Task[control.Single]{
		Name: "private disks", Keys: control.SingleKey, NeedsCurrentState: true, Reconcile: fm.reconcile,
		Concerns: func(_ meta.GroupID, op meta.Op) control.Concern[control.Single] {
			return control.Concern[control.Single]{All: catalog.DoubtsPrivacy(op)}
		},
	})
}

func (fm *FormerModes) reconcile(ctx context.Context, _ control.Single) (control.Result, error) {
	ctx = retry.Ensure(ctx)
	if err := fm.announceUpgrade(ctx); err != nil || fm.isDone() {
		return control.Result{}, err
	}
	if !fm.leads(meta.GroupNamespace) || !fm.Log.CanRaise(ctx, meta.LevelMonitors) {
		return control.Result{Again: upgradePoll}, nil
	}
	if err := fm.migrate(ctx); err != nil {
		return control.Result{}, fmt.Errorf("make the disks of earlier releases private: %w", err)
	}
	return control.Result{}, nil
}

// announceUpgrade withdraws the record of a change that this host's earlier release has outlasted.
func (fm *FormerModes) announceUpgrade(ctx context.Context) error {
	if !fm.upgraded.Load() {
		return nil
	}
	if at, done := fm.Tree.PrivateSince(); done && !at.After(fm.started) {
		if err := fm.Tree.DoubtPrivacy(ctx); err != nil {
			return err
		}
	}
	if err := fm.Migrated(); err != nil {
		return err
	}
	fm.upgraded.Store(false)
	return nil
}

// migrate changes the stored modes. It can be repeated after an interruption.
func (fm *FormerModes) migrate(ctx context.Context) error {
	if err := control.CatchUp(ctx, fm.Log); err != nil {
		return err
	}
	var inodes []scstore.Inode
	if err := fm.Tree.View(func(s *meta.State) {
		s.Files(func(_ string, inode scstore.Inode) { inodes = append(inodes, inode) })
	}); err != nil {
		return err
	}
	if err := control.CatchUp(ctx, fm.Log); err != nil { // so that the newest files have their records
		return err
	}
	var changes []meta.SetAttr
	for _, inode := range inodes {
		if fm.migratedMode(inode) != inode.Mode {
			changes = append(changes, meta.SetAttr{ID: inode.ID, Set: meta.AttrMode, Mode: privateMode})
		}
	}
	if err := fm.Tree.MakeDisksPrivate(ctx, changes); err != nil {
		return err
	}
	if len(changes) > 0 {
		fm.Logger.Info("disks and images have got mode 0600", "count", len(changes),
			"reason", "an earlier release had made them readable for every user of a mount")
	}
	return nil
}
