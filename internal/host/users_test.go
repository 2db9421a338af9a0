package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/mount"
	"scstore/internal/testkit"
)

// Every kind of user meets every command that changes something. Afterwards the user reads and writes. It must never get
// other bytes, and may get errors only if the command has succeeded and has named it.

// The block that users read, and its values.
const (
	watchedBlock = 1

	pastValue    = 1 // in the image, the snapshot and the restore point
	presentValue = 2
	foreignValue = 9 // of a second writer, and of what gets a name afterwards
)

var keepAnHour = api.HistoryPolicy{KeepMs: time.Hour.Milliseconds()}

// usage says who uses what, and where. Host a1 owns everything. Without a kind there is no user.
type usage struct {
	kind         api.UserKind
	object, host string
}

func allUsages() []usage {
	list := []usage{{}, {api.UserVM, "volume", "a1"}, {api.UserCD, "image", "b1"}, {api.UserBackup, "volume", "a1"}}
	for _, kind := range []api.UserKind{api.UserQEMU, api.UserDevice} {
		list = append(list, usage{kind, "volume", "a1"}, usage{kind, "image", "b1"})
	}
	for _, kind := range []api.UserKind{api.UserDomain, api.UserNBD, api.UserMount, api.UserExport} {
		for _, object := range []string{"volume", "image", "snapshot", "point"} {
			list = append(list, usage{kind, object, "a1"}, usage{kind, object, "b1"})
		}
	}
	return list
}

// trial is one command, as it is given to one host of a new cluster.
type trial struct {
	*api.Client
	changingCommand
	at     string
	force  bool
	mounts map[string]mount.Files
}

func (tr *trial) has(t trait) bool   { return tr.traits&t != 0 }
func (tr *trial) mount() mount.Files { return tr.mounts[tr.at] }

// concerns leaves out the users of what a command does not name, and a VM that the command itself stops or moves.
func (tr *trial) concerns(u usage) bool {
	if u.kind == api.UserVM && (tr.has(withVM) || tr.name == "DrainHost") {
		return false
	}
	if tr.name == "RemoveHost" && u.host == "b1" && !slices.Contains([]api.UserKind{api.UserDomain, api.UserQEMU, api.UserDevice, api.UserNBD}, u.kind) {
		return false // they end with the host's process
	}
	return u.kind == "" || tr.has(ofHost) || tr.has(ofImage) == (u.object == "image")
}

// scene is one user in a trial, with a folder of its own.
type scene struct {
	*trial
	usage
	t *testing.T
	f *fleet

	dir, disk, image, spare string

	user   diskUser
	shown  api.VolumeUser // by the host of the command
	answer any
	err    error
}

func (f *fleet) imageOf(name string, value byte) error {
	i, err := f.any().BeginImport(f.t.Context(), name, "", diskBytes)
	if err != nil {
		return err
	}
	f.try(i.WriteAt(fill(value, scstore.BlockSize), watchedBlock*scstore.BlockSize))
	return errOf(i.Commit(f.t.Context()))
}

// build creates the things of a scene, and returns the name of the one for its user.
func (s *scene) build() (kind api.Kind, name string) {
	ctx, owner := s.t.Context(), s.f.any()
	s.disk, s.image, s.spare = s.dir+"/disk", s.dir+"/image", s.dir+"/spare"
	s.f.try(s.f.imageOf(s.image, pastValue))
	if s.has(withVM) || s.kind == api.UserVM {
		s.f.vm("a1", api.CreateVM{Name: s.disk, Image: "base"})
	} else {
		sure(owner.CreateVolume(ctx, api.CreateVolume{Name: s.disk, From: "base"}))(s.t)
	}
	if s.has(withSpareVM) {
		s.f.vm("a1", api.CreateVM{Name: s.spare, Image: "base"})
	}
	s.f.write(s.disk, watchedBlock, pastValue)
	if s.host == "b1" && (s.object == "snapshot" || s.object == "point") { // only a host with a copy has these
		sure(owner.SetPlacement(ctx, s.disk, api.Placement{Sites: []string{"a", "b"}}))(s.t)
		s.f.awaitCopies(2, s.disk)
	}
	if s.has(withSnap) && s.has(withVM) {
		sure(owner.SnapshotVM(ctx, s.disk, api.SnapshotVM{Snapshot: "old"}))(s.t)
	} else if s.has(withSnap) || s.object == "snapshot" {
		sure(owner.CreateSnapshot(ctx, s.disk+"@old", nil))(s.t)
	}
	defer s.f.write(s.disk, watchedBlock, presentValue)
	switch s.object {
	case "image":
		return api.KindImage, s.image
	case "snapshot":
		return api.KindVolume, s.disk + "@old"
	case "point":
		return api.KindVolume, s.disk + "@" + s.f.keepHistory("a1", s.disk, keepAnHour).Points[0].Name
	}
	return api.KindVolume, s.disk
}

func (s *scene) writes() bool { return s.object == "volume" && s.host == "a1" }

// open lets the user open its disk. It reads only a block that it will not read again, so that no cache helps it later.
func (s *scene) open() {
	kind, name := s.build()
	whole, _, _ := strings.Cut(name, "@")
	ctx, h := s.t.Context(), s.f.hosts[s.host]
	id := sure(s.f.hosts["b1"].Get(ctx, kind, whole))(s.t).ID
	if s.kind == "" {
		return
	}
	testkit.Eventually(s.t, s.host+" has "+name, func() bool {
		source, err := h.OpenSource(ctx, kind, name)
		return err == nil && source.Close() == nil
	})
	switch s.kind {
	case api.UserVM:
		sure(h.StartVM(ctx, s.disk))(s.t)
		s.user = nbdUser(s.t, h, "/"+id.String())
	case api.UserCD:
		s.f.vm(s.host, api.CreateVM{Name: s.spare, CDROM: name})
		s.user = nbdUser(s.t, h, "/"+id.String())
	case api.UserNBD:
		s.user = nbdUser(s.t, h, name)
	case api.UserMount:
		s.user = mountUser(s.t, s.mounts[s.host], name, s.writes())
	case api.UserExport:
		s.user = exportUser(s.t, h, kind, name)
	case api.UserBackup:
		s.user = backupUser(s.t, h, id)
	case api.UserDomain, api.UserQEMU, api.UserDevice:
		s.user = qemuUser(s.t, h, s.kind, name, s.writes())
	}
	s.f.try(s.user.expect(8, 0))
	testkit.Eventually(s.t, fmt.Sprintf("host %s shows the user %v", s.at, s.usage), func() bool {
		list := sure(s.Get(ctx, kind, whole))(s.t).Users
		i := slices.IndexFunc(list, func(u api.VolumeUser) bool { return u.Kind == s.kind && u.Host == s.host })
		if i >= 0 {
			s.shown = list[i]
		}
		return i >= 0
	})
}

// reuseNames gives other content to the names that have become free.
func (s *scene) reuseNames() {
	ctx, owner := s.t.Context(), s.f.any()
	_ = s.f.imageOf(s.image, foreignValue) // each of these fails if the name is taken
	if _, err := owner.CreateVolume(ctx, api.CreateVolume{Name: s.disk, SizeBytes: diskBytes}); err == nil {
		s.f.write(s.disk, watchedBlock, foreignValue)
	}
	if s.object == "snapshot" {
		_, _ = owner.CreateSnapshot(ctx, s.disk+"@old", nil)
	}
}

// goOn is the user's next read and write.
func (s *scene) goOn() error {
	if s.object != "volume" {
		return s.user.expect(watchedBlock, pastValue)
	}
	err := s.user.expect(watchedBlock, presentValue)
	if !s.writes() || s.user.write == nil {
		return err
	} else if failed := s.user.write(2, 7); failed != nil {
		return errors.Join(err, failed)
	}
	return errors.Join(err, s.user.expect(2, 7))
}

func (s *scene) judge() {
	if s.kind == "" {
		if s.err != nil && !s.has(refusedAnyway) {
			s.t.Errorf("the command fails without a user: %v", s.err)
		}
		return
	}
	name := strings.Trim(string(sure(json.Marshal(s.shown.Name))(s.t)), `"`)
	announced := s.err == nil && strings.Contains(string(sure(json.Marshal(s.answer))(s.t)), name)
	switch err := s.goOn(); {
	case errors.Is(err, errOtherBytes), err != nil && !announced:
		s.t.Errorf("%v: %v; announced: %t; the command: %v", s.usage, err, announced, s.err)
	case s.err != nil && strings.Contains(s.err.Error(), s.shown.Name):
		s.t.Logf("%v: refused", s.usage)
	case s.err != nil:
		s.t.Logf("%v: refused for another reason: %v", s.usage, s.err)
	case err != nil:
		s.t.Logf("%v: interrupted", s.usage)
	default:
		s.t.Logf("%v: unaffected", s.usage)
	}
}

// play runs a trial for all users at once, because each refusal waits a second for its user to leave.
func (tr *trial) play(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1")
	f.image("a1", "base")
	if tr.has(withBackups) {
		f.addTarget(t.TempDir())
	}
	tr.Client, tr.mounts = api.NewClient(f.hosts[tr.at].o.apiAddr), map[string]mount.Files{"a1": mountAt(t, f.hosts["a1"]), "b1": mountAt(t, f.hosts["b1"])}
	defer tr.Close()
	var scenes []*scene
	for i, u := range allUsages() {
		if tr.concerns(u) {
			scenes = append(scenes, &scene{trial: tr, usage: u, t: t, f: f, dir: fmt.Sprint("scene", i)})
		}
	}
	each := func(step func(*scene)) {
		var all sync.WaitGroup
		for _, s := range scenes {
			all.Go(func() { step(s) })
		}
		if all.Wait(); t.Failed() {
			t.FailNow()
		}
	}
	each((*scene).open)
	once := sync.OnceValues(func() (any, error) { return tr.run(t.Context(), scenes[0]) })
	each(func(s *scene) {
		if tr.has(ofHost) {
			s.answer, s.err = once()
			return
		}
		s.answer, s.err = tr.run(t.Context(), s)
		s.reuseNames()
	})
	for _, h := range f.hosts {
		if *h.cause == nil {
			sure(h.GC(t.Context(), nil))(t)
		}
	}
	each((*scene).judge)
}

func playTrials(t *testing.T, wanted func(*trial) bool) {
	for _, c := range changingCommands {
		for _, tr := range []*trial{{at: "a1"}, {at: "b1"}, {at: "a1", force: true}, {at: "b1", force: true}} {
			if tr.changingCommand = c; (!tr.force || tr.has(hasForce)) && wanted(tr) {
				t.Run(fmt.Sprintf("%s at %s force %t", c.name, tr.at, tr.force), tr.play)
			}
		}
	}
}

func removesFixedContent(tr *trial) bool {
	return tr.at == "a1" && (tr.name == "Remove image" || tr.name == "Remove snapshot" && !tr.force)
}

func TestUsers_KeepTheirImagesAndSnapshots(t *testing.T) {
	t.Parallel()
	playTrials(t, removesFixedContent)
}

//test:slow
func TestUsers_MeetEveryCommand(t *testing.T) {
	t.Parallel()
	playTrials(t, func(tr *trial) bool { return !removesFixedContent(tr) })
}
