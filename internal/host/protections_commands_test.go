package host

import (
	"context"
	"path"
	"strings"
	"testing"

	"scstore/fs/fusefs"
	"scstore/internal/api"
)

// habit says what a command needs, and what it is meant to do to a protection.
type habit uint

const (
	previews        habit = 1 << iota // it has a dry run
	combines                          // it is also tried with a VM whose disk is in another Raft group
	needsVM                           // the volume is a disk of a VM
	needsSecondDisk                   // that VM has two
	needsNoVM                         // the volume is no disk of a VM
	needsSnapshot                     // there is a snapshot "old"
	needsRemoval                      // the volume, or with needsVM its VM, is in the trash
	clusterWide                       // it concerns all volumes at once
	inMount                           // it cannot warn
	alwaysRefused
	setsPlacement // these three name the policy that the user means to change
	setsHistory
	setsBackups
	emptiesTrash
)

// protectedCommand is one way to call an endpoint for a protected volume.
type protectedCommand struct {
	name   string // the endpoint's id, and then further words
	habits habit
	run    func(ctx context.Context, p *protected, dry bool) (answer any, err error)
}

func (c protectedCommand) has(h habit) bool { return c.habits&h != 0 }

var protectedCommands = []protectedCommand{
	{"Rename volume", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.rename(ctx, p.disk, p.weak+"new/renamed", dry)
	}},
	{"Rename volume to a name in use", previews | alwaysRefused, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.rename(ctx, p.disk, p.spare, dry)
	}},
	{"PreviewRename and rename a folder", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.rename(ctx, path.Dir(p.disk), p.weak+"moved", dry)
	}},
	{"Mount mv", inMount, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return nil, p.mount.Rename(ctx, p.inode(path.Dir(p.disk)), "disk", p.inode(p.weak), "disk", fusefs.RenameReplace)
	}},
	{"Mount mv of a folder", inMount, func(ctx context.Context, p *protected, _ bool) (any, error) {
		folder := path.Dir(p.disk)
		return nil, p.mount.Rename(ctx, p.inode(path.Dir(folder)), path.Base(folder), p.inode(p.weak), "moved", fusefs.RenameReplace)
	}},
	{"Mount exchange", inMount | needsNoVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return nil, p.mount.Rename(ctx, p.inode(p.weak), "loose", p.inode(path.Dir(p.disk)), "disk", fusefs.RenameExchange)
	}},
	{"Remove volume", previews | needsNoVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Remove(ctx, api.KindVolume, p.disk, api.RemoveOptions{DryRun: dry})
	}},
	{"Remove snapshot", previews | needsSnapshot, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Remove(ctx, api.KindVolume, p.disk+"@old", api.RemoveOptions{DryRun: dry})
	}},
	{"Undelete volume", previews | needsNoVM | needsRemoval, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.undelete(ctx, api.SubjectVolume, p.disk, "", dry)
	}},
	{"Undelete volume elsewhere", previews | needsNoVM | needsRemoval, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.undelete(ctx, api.SubjectVolume, p.disk, p.weak+"back", dry)
	}},
	{"Undelete VM", previews | needsVM | needsRemoval, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.undelete(ctx, api.SubjectVM, p.vm, "", dry)
	}},
	{"Undelete VM elsewhere", previews | needsVM | needsRemoval, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.undelete(ctx, api.SubjectVM, p.vm, p.weak+"back", dry)
	}},
	{"Purge", previews | emptiesTrash, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Purge(ctx, api.FromTrash{Kind: api.SubjectVolume, Name: p.removed, DryRun: dry})
	}},
	{"CreateVolume", needsSnapshot, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.CreateVolume(ctx, api.CreateVolume{Name: p.weak + "clone", From: p.disk + "@old", At: "a"})
	}},
	{"ImportImage truncated", alwaysRefused, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.importTruncated(ctx)
	}},
	{"CreateSnapshot", 0, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.CreateSnapshot(ctx, p.disk+"@new", nil)
	}},
	{"CreateSnapshots", 0, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.CreateSnapshots(ctx, api.CreateSnapshots{Names: []string{p.disk + "@new", p.weak + "loose@new"}}, nil)
	}},
	{"Rollback", previews | needsSnapshot, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Rollback(ctx, p.disk+"@old", api.RemoveOptions{DryRun: dry}, nil)
	}},
	{"Resize", 0, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Resize(ctx, p.disk, 2*diskBytes)
	}},
	{"Flatten", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Flatten(ctx, p.disk, api.FlattenOptions{DryRun: dry}, nil)
	}},
	{"Move", needsNoVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Move(ctx, p.disk, api.Move{To: "c"}, nil)
	}},
	{"Move to the copy", needsNoVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Move(ctx, p.disk, api.Move{To: "b"}, nil)
	}},
	{"Announce", needsNoVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Announce(ctx, api.Announce{Volumes: []string{p.disk}, To: "c"}, nil)
	}},
	{"CancelAnnouncement", alwaysRefused, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.CancelAnnouncement(ctx, p.disk)
	}},
	{"Promote", previews | alwaysRefused, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Promote(ctx, p.disk, api.Promote{To: "b", DryRun: dry})
	}},
	{"SetPlacement", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		if dry {
			return p.PreviewPlacement(ctx, p.disk, api.PreviewPlacement{Placement: new(p.strongPlacement("c"))})
		}
		return p.SetPlacement(ctx, p.disk, p.strongPlacement("c"))
	}},
	{"UnsetPlacement", previews | setsPlacement, func(ctx context.Context, p *protected, dry bool) (any, error) {
		if dry {
			return p.PreviewPlacement(ctx, p.disk, api.PreviewPlacement{})
		}
		return p.UnsetPlacement(ctx, p.disk)
	}},
	{"SetDefault", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetDefault(ctx, api.SetDefault{Folder: p.safe, Placement: new(p.strongPlacement("c")), DryRun: dry})
	}},
	{"SetHistory of the folder above", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetHistory(ctx, api.SetHistory{Name: p.dir, Policy: &api.HistoryPolicy{KeepMs: briefest.Milliseconds()}, DryRun: dry})
	}},
	{"SetHistory", previews | setsHistory, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetHistory(ctx, api.SetHistory{Name: p.family(), Policy: &api.HistoryPolicy{KeepMs: briefest.Milliseconds()}, DryRun: dry})
	}},
	{"SetBackupPolicy of the folder above", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetBackupPolicy(ctx, api.SetBackupPolicy{BackupPolicy: briefBackups(p.dir), DryRun: dry})
	}},
	{"SetBackupPolicy", previews | setsBackups, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetBackupPolicy(ctx, api.SetBackupPolicy{BackupPolicy: briefBackups(p.family()), DryRun: dry})
	}},
	{"SetLimit", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.SetLimit(ctx, api.SetLimit{Volume: p.disk, Rates: &api.Rates{IOPS: 5000}, DryRun: dry})
	}},
	{"SetPolicy that forbids the copy", needsVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.SetPolicy(ctx, api.SetPolicy{Name: p.vm, Sites: &[]string{"a", "c"}})
	}},
	{"BackUp", 0, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.BackUp(ctx, api.BackUp{Name: p.family(), Target: "nas"}, nil)
	}},
	{"RestoreBackup", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.RestoreBackup(ctx, api.RestoreBackup{Name: p.family(), Target: "nas", As: p.weak + "restored", DryRun: dry})
	}},
	{"RemoveBackups of another volume", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.RemoveBackups(ctx, api.RemoveBackups{Name: p.removed, Target: "nas", All: true, DryRun: dry})
	}},
	{"CreateVM", previews | combines | needsNoVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		disks := []string{p.weak + "loose", p.disk}
		return p.CreateVM(ctx, api.CreateVM{Name: p.weak + "new", CPUs: 1, MemoryBytes: 1 << 20, Volumes: disks, DryRun: dry})
	}},
	{"CreateVM in a missing network", previews | combines | needsNoVM | alwaysRefused,
		func(ctx context.Context, p *protected, dry bool) (any, error) {
			req := api.CreateVM{Name: p.weak + "new", CPUs: 1, MemoryBytes: 1 << 20, Networks: []string{"missing"}, DryRun: dry}
			req.Volumes = []string{p.weak + "loose", p.disk}
			return p.CreateVM(ctx, req)
		}},
	{"CreateVM from a snapshot", previews | needsVM | needsSnapshot, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.CreateVM(ctx, api.CreateVM{Name: p.weak + "twin", From: p.vm, Snapshot: "old", DryRun: dry})
	}},
	{"ChangeVM attach", previews | combines | needsNoVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.ChangeVM(ctx, p.spare, api.ChangeVM{Attach: []string{p.disk}, DryRun: dry})
	}},
	{"ChangeVM attach another", previews | combines | needsVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.ChangeVM(ctx, p.vm, api.ChangeVM{Attach: []string{p.weak + "loose"}, DryRun: dry})
	}},
	{"ChangeVM detach the first", previews | needsVM | needsSecondDisk, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.ChangeVM(ctx, p.vm, api.ChangeVM{Detach: []string{p.firstDisk()}, DryRun: dry})
	}},
	{"ChangeVM detach", previews | needsVM | needsSecondDisk, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.ChangeVM(ctx, p.vm, api.ChangeVM{Detach: []string{p.disk}, DryRun: dry})
	}},
	{"ChangeVM attach, and join a missing network", previews | combines | needsNoVM | alwaysRefused,
		func(ctx context.Context, p *protected, dry bool) (any, error) {
			return p.ChangeVM(ctx, p.spare, api.ChangeVM{Attach: []string{p.disk}, AddNetworks: []string{"missing"}, DryRun: dry})
		}},
	{"RemoveVM", previews | needsVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.RemoveVM(ctx, p.vm, api.RemoveOptions{DryRun: dry})
	}},
	{"StartVM", needsVM, func(ctx context.Context, p *protected, _ bool) (any, error) { return p.StartVM(ctx, p.vm) }},
	{"SnapshotVM", needsVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.SnapshotVM(ctx, p.vm, api.SnapshotVM{Snapshot: "new"})
	}},
	{"RollbackVM", previews | needsVM | needsSnapshot, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.RollbackVM(ctx, p.vm, api.RollbackVM{Snapshot: "old", DryRun: dry})
	}},
	{"MigrateVM", previews | needsVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.MigrateVM(ctx, p.vm, api.Migrate{To: "c", DryRun: dry}, nil)
	}},
	{"Drill", needsVM, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Drill(ctx, p.vm, api.Drill{WithinMs: 1000})
	}},
	{"RemoveProject", previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.RemoveProject(ctx, strings.TrimSuffix(p.dir, "/"), dry)
	}},

	{"GC", clusterWide | emptiesTrash, func(ctx context.Context, p *protected, _ bool) (any, error) { return p.f.client("a1").GC(ctx) }},
	{"Evacuate", clusterWide | previews | needsVM, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.Evacuate(ctx, api.Evacuate{From: "a", To: "c", DryRun: dry}, nil)
	}},
	{"DrainHost", clusterWide | previews, func(ctx context.Context, p *protected, dry bool) (any, error) {
		return p.DrainHost(ctx, "a1", api.DrainHost{WithinMs: 5000, DryRun: dry})
	}},
	{"RemoveHost", clusterWide | previews | alwaysRefused, func(ctx context.Context, p *protected, dry bool) (any, error) {
		r, err := p.RemoveHost(ctx, "a1", api.RemoveOptions{DryRun: dry})
		if err == nil { // its dry run lists what would be lost, and says whether that refuses it
			err = r.Refusal()
		}
		return r, err
	}},
	{"RemoveSite", clusterWide | alwaysRefused, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.RemoveSite(ctx, "b")
	}},
	{"Maintain", clusterWide, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.Maintain(ctx, "b1", api.Maintain{ForMs: 600_000})
	}},
	{"RemoveBackupTarget", clusterWide | alwaysRefused, func(ctx context.Context, p *protected, _ bool) (any, error) {
		return p.RemoveBackupTarget(ctx, "nas")
	}},
}

// unprotectedCommands has the other endpoints that change something, by the reason why no protection has to be tried.
var unprotectedCommands = map[string]string{
	"it is a step or a dry run of a command of the table": "Acquire Claim Disconnect FitVM LibvirtHook PreviewPlacement Publish",
	"it runs commands of the table":                       "ApplySchedule FailBack FailOver UploadImage",
	"it changes only a process":                           "CancelJob OfferToLibvirt PauseVM RestartVM SetLibvirt StopVM Unmount",
	"it only reads or repairs":                            "Scrub TestBackupTarget VerifyBackups",
	"it changes only how a target is reached":             "AddBackupTarget SetBackupTarget",
	"it changes only networks":                            harmlessCommands["it changes only networks"],
	"it changes only accounts":                            harmlessCommands["it changes only accounts"],
	"it ends only rights":                                 "RemoveUser RemoveUserToken SetRole",
}

func TestProtections_EveryChangingEndpointIsClassified(t *testing.T) {
	var names []string
	for _, c := range protectedCommands {
		names = append(names, c.name)
	}
	for _, e := range unclassified(names, unprotectedCommands) {
		t.Errorf("add %s (%s) to protectedCommands, or with a reason to unprotectedCommands", e.ID, e.Route)
	}
}

func briefBackups(name string) api.BackupPolicy {
	return api.BackupPolicy{Name: name, Target: "nas", KeepMs: briefest.Milliseconds(), EveryMs: anHour.KeepMs}
}

func (p *protected) rename(ctx context.Context, from, to string, dry bool) (any, error) {
	if dry {
		return p.PreviewRename(ctx, api.KindVolume, from, to)
	}
	return p.Rename(ctx, api.KindVolume, from, to)
}

func (p *protected) undelete(ctx context.Context, kind api.Subject, name, as string, dry bool) (any, error) {
	return p.Undelete(ctx, api.Undelete{Kind: kind, Name: name, DryRun: dry, As: as})
}

// importTruncated sends an image that is larger than a full host's space, and breaks off.
func (p *protected) importTruncated(ctx context.Context) (any, error) {
	return p.f.client("a1").ImportImage(ctx, p.weak+"image", 1<<20, func(_ context.Context, w *api.StreamWriter) error {
		if err := w.Data(fill(foreignValue, diskBytes), 0); err != nil {
			return err
		}
		return errTruncated
	})
}

func (p *protected) inode(name string) fusefs.ID {
	return inodeIn(p.t, p.mount, strings.TrimSuffix(name, "/"))
}
