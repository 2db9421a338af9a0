package safeguard

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/policy"
)

// A program in a mount cannot be warned, so what its renames and links weaken is only an event. Programs rename often, so these
// methods ask no other host.

// Rename runs a rename from one folder to another. With exchange, the two names swap their files.
func (g *Guard) Rename(ctx context.Context, from, to string, exchange bool, run func() error) error {
	change := api.Rearrangement{Subject: to, Renames: []api.Renaming{{From: from, To: to}}}
	if exchange {
		change.Renames = append(change.Renames, api.Renaming{From: to, To: from})
	}
	return g.inMount(ctx, change, run)
}

// Relink runs a change that gives the file with a name a further name, or takes one of several. The first of its names decides
// about its history and its backups.
func (g *Guard) Relink(ctx context.Context, name string, run func() error) error {
	return g.inMount(ctx, api.Rearrangement{Subject: name, Unforeseen: []string{name}}, run)
}

// RemoveFolder runs a change that removes or replaces an empty folder, and with it the policies that are set on it.
// Errors: ErrDenied if one of these is locked.
func (g *Guard) RemoveFolder(ctx context.Context, name string, run func() error) error {
	policies, folder := g.policies(nil), policy.Folder(name)
	kinds := policies.setOn(folder)
	if len(kinds) == 0 {
		return run()
	}
	if history, _ := policies.Histories.Get(folder); history.At(policies.NowMs).Policy.LockMs > 0 {
		return fmt.Errorf("folder %q has a locked history policy: %w", name, scstore.ErrDenied)
	}
	change := api.Rearrangement{Subject: name, Unforeseen: []string{name}}
	err := g.inMount(ctx, change, run)
	if err == nil {
		g.tell(ctx, change, []string{"the folder is removed, and with it these policies: " + strings.Join(kinds, ", ")})
	}
	return err
}

func (g *Guard) inMount(ctx context.Context, change api.Rearrangement, run func() error) error {
	_, err := g.around(ctx, change, func(context.Context) error { return run() }, func(context.Context) error { return nil })
	return err
}

// Replace runs a rename that replaces one file with another, as programs do to save a file. The new one first gets those of the old
// one's own policies that it lacks. publish returns when the log has the new file.
func (g *Guard) Replace(ctx context.Context, old, next scstore.VolumeID, publish, run func() error) error {
	var fields []meta.Setting
	control.View(g.Log, meta.GroupNamespace, func(s *meta.State) {
		fields = slices.DeleteFunc(s.Settings().Fields(old), func(f meta.Setting) bool {
			isPolicy := f.Tag == meta.TagHistory || f.Tag == meta.TagBackup || f.Tag >= meta.TagLimit
			return !isPolicy || s.Settings().Value(next, f.Tag) != ""
		})
	})
	if len(fields) == 0 {
		return run()
	}
	err := publish()
	for i := 0; i < len(fields) && err == nil; i++ {
		err = g.set(ctx, next, fields[i].Tag, fields[i].Value)
	}
	if err == nil {
		err = run()
	}
	for i := 0; i < len(fields) && err != nil && isSettled(err); i++ {
		if failed := g.set(ctx, next, fields[i].Tag, ""); failed != nil {
			g.Logger.Warn("a file keeps a policy of a name that it has not got", "volume", next, "err", failed)
		}
	}
	return err
}
