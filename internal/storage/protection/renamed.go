package protection

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/control/family"
)

// BeforeRename notes the placements of the volumes at a name. The function that it returns is called after the rename. It
// gives them the default of their new folder, and waits for the first copy of those that get mode sync. If it does not get
// that far, the owners apply the default in the background. Its warnings name the volumes that have no such copy.
func (s *Securer) BeforeRename(name string) (after func(context.Context) (warnings []string, err error)) {
	return s.beforeRename(name, false)
}

// BeforeFolderMove is BeforeRename for a program in a mount, which gets no warning. So the flushes at this host wait for the first copies.
func (s *Securer) BeforeFolderMove(name string) (after func(context.Context) (warnings []string, err error)) {
	return s.beforeRename(name, true)
}

// AfterUndelete does for a volume that has come back under a name what follows a rename.
func (s *Securer) AfterUndelete(ctx context.Context, name string) (warnings []string, err error) {
	return s.beforeRename(name, false)(ctx)
}

func (s *Securer) beforeRename(name string, flushesWait bool) (after func(context.Context) (warnings []string, err error)) {
	if !s.defaults.Tree().HasFolders() {
		return func(context.Context) ([]string, error) { return nil, nil }
	}
	keys, wasSync := family.Finder{Log: s.Log}.At(name), map[scstore.VolumeID]bool{}
	for _, key := range keys {
		s.view(key.Group, func(st *meta.State) { wasSync[key.ID] = placedIn(st, key.ID).Waits() })
	}
	return func(ctx context.Context) ([]string, error) {
		return s.adoptAll(retry.Ensure(ctx), keys, wasSync, flushesWait)
	}
}

func (s *Securer) adoptAll(
	ctx context.Context, keys []family.Key, wasSync map[scstore.VolumeID]bool, flushesWait bool,
) (warnings []string, err error) {
	var mu sync.Mutex
	var later, uncopied []string
	note := func(list *[]string, id scstore.VolumeID) {
		mu.Lock()
		defer mu.Unlock()
		*list = append(*list, s.pathOf(id))
	}
	isRenamed := func(id scstore.VolumeID) bool {
		_, listed := wasSync[id]
		return listed
	}
	pl := s.planner.begin()
	placing, ctx := errgroup.WithContext(ctx)
	placing.SetLimit(maxPlacing)
	for _, key := range keys {
		f, ok := s.planner.placedFamilyOf(key.ID, key.Group)
		if ok && !isRenamed(f.Lead()) {
			warnings = append(warnings, s.planner.warnOfIgnoredDefault(&f, key.ID)...)
		}
		if !ok || f.Lead() != key.ID || !f.inherits {
			continue
		}
		ops, _ := pl.plan(&f, s.pathOf(key.ID))   // status reports a default that the volume's rules forbid
		if len(ops) > 0 && !pl.answers[f.Owner] { // a successor relies on what that owner has promised under the old placement
			note(&later, key.ID)
			continue
		}
		placing.Go(func() error {
			if err := pl.carryOut(ctx, &f, ops); err != nil || wasSync[key.ID] {
				return err
			}
			if flushesWait {
				if err := s.awaitInFlushes(key.ID, key.Group); err != nil {
					return err
				}
			}
			copied, err := s.awaitFirstCopy(ctx, key)
			if !copied {
				note(&uncopied, key.ID)
			}
			return err
		})
	}
	if err := placing.Wait(); err != nil {
		return nil, scstore.Hint(fmt.Errorf("it has its new name, but is not yet protected as its folder asks: %w", err),
			"the owner goes on in the background; follow it with scstore placement get")
	}
	if slices.Sort(later); len(later) > 0 {
		warnings = append(warnings, "the owner of "+shell.Some(later)+" does not answer: the folder's placement applies when it is back")
	}
	if slices.Sort(uncopied); len(uncopied) > 0 {
		warnings = append(warnings, "no host can take the copy of "+shell.Some(uncopied)+" now, so flushes do not wait for one yet")
	}
	return warnings, nil
}

// awaitFirstCopy waits until a volume with mode sync has another host in its in-sync set. It returns false if no host can be.
func (s *Securer) awaitFirstCopy(ctx context.Context, key family.Key) (copied bool, err error) {
	ids := s.synchronous(key.ID, key.Group)
	if len(ids) == 0 {
		return true, nil
	}
	err = s.await(ctx, key.ID, key.Group, ids, ids)
	s.view(key.Group, func(st *meta.State) { copied = hasSyncedCopy(st, key.ID) })
	return copied, err
}
