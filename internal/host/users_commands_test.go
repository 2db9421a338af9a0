package host

import (
	"context"
	"path"
	"slices"
	"strings"
	"testing"

	"scstore"

	"scstore/fs/fusefs"
	"scstore/internal/api"
)

// trait says what a command needs, or how it is tried.
type trait uint

const (
	hasForce      trait = 1 << iota // it is also tried with its strongest option
	ofImage                         // it concerns the image, and not the volume
	ofHost                          // it concerns all scenes at once
	withVM                          // the volume is the disk of a stopped VM
	withSpareVM                     // there is a stopped VM with another disk
	withSnap                        // there is a snapshot "old"
	withBackups                     // there is a target "nas"
	refusedAnyway                   // also without a user
)

// changingCommand is one way to call an endpoint.
type changingCommand struct {
	name   string // the endpoint's id, and then further words
	traits trait
	run    func(ctx context.Context, s *scene) (answer any, err error)
}

var changingCommands = []changingCommand{
	{"Remove volume", hasForce, func(ctx context.Context, s *scene) (any, error) { return s.remove(ctx, s.disk, false) }},
	{"Remove volume for good", hasForce, func(ctx context.Context, s *scene) (any, error) { return s.remove(ctx, s.disk, true) }},
	{"Remove snapshot", hasForce | withSnap, func(ctx context.Context, s *scene) (any, error) { return s.remove(ctx, s.disk+"@old", false) }},
	{"Remove image", hasForce | ofImage, func(ctx context.Context, s *scene) (any, error) {
		return s.Remove(ctx, api.KindImage, s.image, api.RemoveOptions{Force: s.force})
	}},
	{"Purge", hasForce, func(ctx context.Context, s *scene) (any, error) {
		r, err := s.remove(ctx, s.disk, false)
		if err == nil {
			_, err = s.Purge(ctx, api.FromTrash{Kind: "volume", Name: s.disk})
		}
		return r, err
	}},
	{"Undelete", hasForce, func(ctx context.Context, s *scene) (any, error) {
		r, err := s.remove(ctx, s.disk, false)
		if err == nil {
			_, err = s.Undelete(ctx, api.Undelete{Kind: "volume", Name: s.disk})
		}
		return r, err
	}},
	{"Rename volume", 0, func(ctx context.Context, s *scene) (any, error) {
		return s.Rename(ctx, api.KindVolume, s.disk, s.disk+"2")
	}},
	{"Rename folder", 0, func(ctx context.Context, s *scene) (any, error) {
		return s.Rename(ctx, api.KindVolume, s.dir, s.dir+"-2")
	}},
	{"Rename image", ofImage, func(ctx context.Context, s *scene) (any, error) {
		return s.Rename(ctx, api.KindImage, s.image, s.image+"2")
	}},
	{"Rollback", hasForce | withSnap, func(ctx context.Context, s *scene) (any, error) {
		return s.Rollback(ctx, s.disk+"@old", api.RemoveOptions{Force: s.force}, nil)
	}},
	{"Move", hasForce, func(ctx context.Context, s *scene) (any, error) {
		return s.Move(ctx, s.disk, api.Move{To: "b", IfUnused: !s.force}, nil)
	}},
	{"Announce", 0, func(ctx context.Context, s *scene) (any, error) { return s.announce(ctx) }},
	{"Announce and write", 0, func(ctx context.Context, s *scene) (any, error) {
		a, err := s.announce(ctx)
		if err == nil && !s.writes() { // to take the volume from its writer is the purpose
			err = nbdUser(s.t, s.f.hosts["b1"], s.disk).write(3, foreignValue)
		}
		return a, err
	}},
	{"CancelAnnouncement", 0, func(ctx context.Context, s *scene) (any, error) {
		a, err := s.announce(ctx)
		if err == nil {
			_, err = s.CancelAnnouncement(ctx, s.disk)
		}
		return a, err
	}},
	{"Promote", hasForce | refusedAnyway, func(ctx context.Context, s *scene) (any, error) {
		return s.Promote(ctx, s.disk, api.Promote{To: "b", LoseEverything: s.force})
	}},
	{"Resize", 0, func(ctx context.Context, s *scene) (any, error) { return s.Resize(ctx, s.disk, 2*diskBytes) }},
	{"Flatten", 0, func(ctx context.Context, s *scene) (any, error) {
		return s.Flatten(ctx, s.disk, api.FlattenOptions{}, nil)
	}},
	{"CreateSnapshot", 0, func(ctx context.Context, s *scene) (any, error) { return s.CreateSnapshot(ctx, s.disk+"@new", nil) }},
	{"SetPlacement", 0, func(ctx context.Context, s *scene) (any, error) { return s.place(ctx) }},
	{"UnsetPlacement", 0, func(ctx context.Context, s *scene) (any, error) {
		sure(s.place(ctx))(s.t)
		return s.UnsetPlacement(ctx, s.disk)
	}},
	{"SetHistory", 0, func(ctx context.Context, s *scene) (any, error) {
		s.f.keepHistory("a1", s.disk, keepAnHour)
		return s.SetHistory(ctx, api.SetHistory{Name: s.disk})
	}},
	{"RestoreBackup", withBackups | refusedAnyway, func(ctx context.Context, s *scene) (any, error) {
		s.f.backUp(s.disk)
		return s.RestoreBackup(ctx, api.RestoreBackup{Name: s.disk, Target: "nas"})
	}},
	{"CreateVM", 0, func(ctx context.Context, s *scene) (any, error) {
		return s.startAfter(ctx, s.spare, errOf(s.CreateVM(ctx, api.CreateVM{Name: s.spare, CPUs: 1, MemoryBytes: 1 << 20, Volumes: []string{s.disk}})))
	}},
	{"ChangeVM", withSpareVM, func(ctx context.Context, s *scene) (any, error) {
		return s.startAfter(ctx, s.spare, errOf(s.ChangeVM(ctx, s.spare, api.ChangeVM{Attach: []string{s.disk}})))
	}},
	{"StartVM", withVM, func(ctx context.Context, s *scene) (any, error) { return s.startAfter(ctx, s.disk, nil) }},
	{"RestartVM", hasForce | withVM, func(ctx context.Context, s *scene) (any, error) {
		return s.startAfter(ctx, s.disk, errOf(s.RestartVM(ctx, s.disk, s.force)))
	}},
	{"RemoveVM", hasForce | withVM, func(ctx context.Context, s *scene) (any, error) {
		return s.RemoveVM(ctx, s.disk, api.RemoveOptions{Force: s.force})
	}},
	{"RollbackVM", hasForce | withVM | withSnap, func(ctx context.Context, s *scene) (any, error) {
		return s.RollbackVM(ctx, s.disk, api.RollbackVM{Snapshot: "old", Restart: s.force})
	}},
	{"MigrateVM", hasForce | withVM, func(ctx context.Context, s *scene) (any, error) {
		return s.MigrateVM(ctx, s.disk, api.Migrate{To: "b", Cold: s.force, Force: s.force}, nil)
	}},
	{"LibvirtHook", 0, func(ctx context.Context, s *scene) (any, error) {
		return nil, s.overwriteAfter(s.LibvirtHook(ctx, api.LibvirtEvent{Operation: "prepare", Domain: s.dir, Volumes: []string{s.disk}}))
	}},
	{"Claim", 0, func(ctx context.Context, s *scene) (any, error) {
		file, err := s.mount().Open(ctx, inodeIn(s.t, s.mount(), s.disk), true)
		if err == nil {
			err = file.Close()
		}
		return nil, err
	}},
	{"Mount rm", 0, func(ctx context.Context, s *scene) (any, error) { return nil, s.unlink(ctx, s.disk) }},
	{"Mount rm image", ofImage, func(ctx context.Context, s *scene) (any, error) { return nil, s.unlink(ctx, s.image) }},
	{"Mount mv", 0, func(ctx context.Context, s *scene) (any, error) {
		dir := inodeIn(s.t, s.mount(), s.dir)
		return nil, s.mount().Rename(ctx, dir, "image", dir, "disk", fusefs.RenameReplace)
	}},
	{"Evacuate", ofHost | withVM, func(ctx context.Context, s *scene) (any, error) {
		return s.Evacuate(ctx, api.Evacuate{From: "a", Parallel: 8}, nil)
	}},
	{"DrainHost", ofHost, func(ctx context.Context, s *scene) (any, error) {
		return s.DrainHost(ctx, "a1", api.DrainHost{WithinMs: 3000})
	}},
	{"RemoveHost", ofHost | hasForce | refusedAnyway, func(ctx context.Context, s *scene) (any, error) {
		*s.f.hosts["b1"].cause = scstore.ErrFenced
		return s.RemoveHost(ctx, "b1", api.RemoveOptions{Force: s.force})
	}},
}

// harmlessCommands has the other endpoints that change something, by the reason why no user has to be tried.
var harmlessCommands = map[string]string{
	"it runs after each command of the table": "GC",
	"it is a step of a command of the table":  "Disconnect Publish Acquire FitVM",
	"it runs commands of the table":           "ApplySchedule SetPolicy SetDefault CreateSnapshots SnapshotVM FailOver FailBack",
	"it makes something under a free name":    "CreateVolume ImportImage UploadImage Drill",
	"it only reads, repairs or delays":        "BackUp VerifyBackups Scrub SetLimit Maintain PreviewPlacement PreviewRename",
	"its purpose is to end the user":          "StopVM PauseVM CancelJob RemoveUser RemoveUserToken SetRole",
	"it only admits a client":                 "OfferToLibvirt",
	"it is refused until nothing is left":     "Unmount SetLibvirt RemoveSite RemoveProject",
	"it changes only backups":                 "SetBackupPolicy RemoveBackups AddBackupTarget RemoveBackupTarget SetBackupTarget TestBackupTarget",
	"it changes only networks": "RemoveAddress AddAddress AttachAddress Expose Unexpose CreateNetwork RemoveNetwork SetDNS SetGateway " +
		"DetachPort AttachPort SetRouting SetRule AddDemand",
	"it changes only accounts": "Login CreateProject SetProject NewToken RemoveToken NewUserToken AddUser Certify SetPassword Ticket " +
		"ReplaceAuthority",
}

// unclassified returns the endpoints that change something, and are neither the first word of a name nor in a list of reasons.
func unclassified(names []string, reasons map[string]string) []api.Endpoint {
	classified := map[string]bool{}
	for _, name := range names {
		classified[strings.Fields(name)[0]] = true
	}
	for _, ids := range reasons {
		for id := range strings.FieldsSeq(ids) {
			classified[id] = true
		}
	}
	return slices.DeleteFunc(api.Endpoints(), func(e api.Endpoint) bool { return strings.HasPrefix(e.Route, "GET ") || classified[e.ID] })
}

func TestUsers_EveryChangingEndpointIsClassified(t *testing.T) {
	var names []string
	for _, c := range changingCommands {
		names = append(names, c.name)
	}
	for _, e := range unclassified(names, harmlessCommands) {
		t.Errorf("add %s (%s) to changingCommands, or with a reason to harmlessCommands", e.ID, e.Route)
	}
}

func (s *scene) remove(ctx context.Context, name string, purge bool) (any, error) {
	return s.Remove(ctx, api.KindVolume, name, api.RemoveOptions{Force: s.force, Purge: purge})
}

func (s *scene) announce(ctx context.Context) (any, error) {
	return s.Announce(ctx, api.Announce{Volumes: []string{s.disk}, To: "b"}, nil)
}

func (s *scene) place(ctx context.Context) (any, error) {
	return s.SetPlacement(ctx, s.disk, api.Placement{Sites: []string{"a", "b"}, Mode: "sync"})
}

func (s *scene) unlink(ctx context.Context, name string) error {
	return s.mount().Remove(ctx, inodeIn(s.t, s.mount(), s.dir), path.Base(name), false)
}

// startAfter starts a VM on the volume, unless the step before has failed.
func (s *scene) startAfter(ctx context.Context, vm string, err error) (any, error) {
	if err == nil {
		_, err = s.StartVM(ctx, vm)
	}
	return nil, s.overwriteAfter(err)
}

// overwriteAfter writes as the guest does that a command has just admitted.
func (s *scene) overwriteAfter(err error) error {
	if err == nil {
		s.f.write(s.disk, watchedBlock, foreignValue)
	}
	return err
}
