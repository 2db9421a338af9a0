// Package safeguardtest checks from outside that commands weaken no protection in passing, and that refusals change nothing.
//
// It asks only the API, and shares no code with package safeguard, so that it can judge that package.
package safeguardtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// Survey is what a cluster stores in a folder at one moment, and how it protects that.
type Survey struct {
	At      time.Time
	Volumes map[scstore.VolumeID]Volume
	Backups []Backup
	// Things has a line for each volume, image, snapshot, VM, policy and entry of the trash.
	Things []string
	// Weakened has the texts of the events that say that a command has weakened a protection.
	Weakened []string
	Problems []api.Finding // of the whole cluster
}

// Volume says how a volume is protected.
type Volume struct {
	Name      string
	Family    string // the name of its VM, or else Name
	Site      string // of its owner
	Placement api.Placement
	History   api.HistoryPolicy
	Points    []api.RestorePoint
	Backups   map[string]api.BackupSubject // by target
}

// Backup is a backup with the retention that applied to it.
type Backup struct {
	api.Backup
	KeepMs int64 // 0: it stays until somebody deletes it
}

// surveyor fills a Survey.
type surveyor struct {
	Survey
	client   *api.Client
	folder   string
	families map[scstore.VolumeID]string // of the volumes of VMs
	subjects []api.BackupSubject
}

// Await surveys the names that begin with a folder, which may be empty. It begins again if a name ends meanwhile.
func Await(t testing.TB, client *api.Client, folder string) (s Survey) {
	t.Helper()
	var err error
	testkit.Wait{Explain: func() { t.Log(err) }}.Until(t, "a survey succeeds", func() bool {
		s, err = take(t.Context(), client, folder)
		return err == nil
	})
	return s
}

// AwaitForce is Await once all policies are in force, or are problems.
func AwaitForce(t testing.TB, client *api.Client, folder string) (s Survey) {
	t.Helper()
	testkit.Wait{Explain: func() { t.Log(s.notInForce()) }}.Until(t, "all policies are in force, or are problems", func() bool {
		s = Await(t, client, folder)
		return len(s.notInForce()) == 0
	})
	return s
}

func take(ctx context.Context, client *api.Client, folder string) (Survey, error) {
	s := &surveyor{client: client, folder: folder, families: map[scstore.VolumeID]string{}}
	s.At, s.Volumes = time.Now(), map[scstore.VolumeID]Volume{}
	for _, add := range []func(context.Context) error{s.addVMs, s.addBackups, s.addVolumes, s.addTrash, s.addPolicies, s.addReports} {
		if err := add(ctx); err != nil {
			return s.Survey, fmt.Errorf("survey %q: %w", folder, err)
		}
	}
	slices.Sort(s.Things)
	return s.Survey, nil
}

func (s *surveyor) covers(name string) bool { return strings.HasPrefix(name, s.folder) }

// note adds a thing, if the survey covers its name.
func (s *surveyor) note(name, format string, args ...any) {
	if s.covers(name) {
		s.Things = append(s.Things, name+": "+fmt.Sprintf(format, args...))
	}
}

func (s *surveyor) addVMs(ctx context.Context) error {
	vms, err := s.client.VMs(ctx)
	for _, vm := range vms {
		var disks []string
		for _, d := range vm.Disks {
			s.families[d.ID], disks = vm.Name, append(disks, d.Volume)
		}
		s.note(vm.Name, "a VM at %s with %d CPUs, %d bytes of memory and the disks %q", vm.Host, vm.CPUs, vm.MemoryBytes, disks)
	}
	return err
}

func (s *surveyor) addBackups(ctx context.Context) error {
	status, err := s.client.BackupStatus(ctx)
	if err != nil || len(status.Targets) == 0 {
		return err
	}
	s.subjects = status.Subjects
	for _, p := range status.Policies {
		s.note(p.Name, "the backup policy %+v", p)
	}
	all, err := s.client.ListBackups(ctx, api.BackupQuery{Name: s.folder})
	if errors.Is(err, scstore.ErrNotFound) {
		return nil
	}
	var names []string
	for _, series := range all.Series {
		names = append(names, series.Name)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if err == nil && s.covers(name) {
			err = s.addBackupsOf(ctx, name)
		}
	}
	return err
}

func (s *surveyor) addBackupsOf(ctx context.Context, name string) error {
	list, err := s.client.ListBackups(ctx, api.BackupQuery{Name: name})
	for _, series := range list.Series {
		for _, b := range series.Backups {
			s.Backups = append(s.Backups, Backup{b, s.backupsOf(series.Name)[series.Target].KeepMs})
		}
	}
	return err
}

func (s *surveyor) backupsOf(family string) map[string]api.BackupSubject {
	byTarget := map[string]api.BackupSubject{}
	for _, subject := range s.subjects {
		if subject.Name == family && subject.KeepMs > 0 {
			byTarget[subject.Target] = subject
		}
	}
	return byTarget
}

func (s *surveyor) addVolumes(ctx context.Context) error {
	images, err := s.client.List(ctx, api.KindImage)
	if err != nil {
		return err
	}
	for _, image := range images {
		s.note(image.Name, "the image %s", image.ID)
	}
	volumes, err := s.client.List(ctx, api.KindVolume)
	for _, v := range volumes {
		if err == nil && s.covers(v.Name) {
			err = s.addVolume(ctx, v.Name)
		}
	}
	return err
}

func (s *surveyor) addVolume(ctx context.Context, name string) error {
	info, err := s.client.Get(ctx, api.KindVolume, name)
	if err != nil {
		return err
	}
	v, query := Volume{Name: name, Family: name, Site: info.Where.Site}, api.HistoryQuery{Name: name, Of: api.SubjectVolume}
	if vm, attached := s.families[info.ID]; attached {
		v.Family = vm
	}
	if v.Placement, err = s.client.Placement(ctx, name); err != nil {
		return err
	}
	history, err := s.client.History(ctx, query)
	if history.Policy != nil {
		v.History = *history.Policy
	}
	v.Points, v.Backups = history.Points, s.backupsOf(v.Family)
	s.Volumes[info.ID] = v

	s.note(name, "the volume %s of %d bytes at %s with the base %q", info.ID, info.SizeBytes, info.Where.Owner, info.Base)
	s.note(name, "the placement %s, inherited: %t", describe(v.Placement), v.Placement.Inherited)
	s.note(name, "the history %+v", v.History)
	for _, snapshot := range info.Snapshots {
		if !snapshot.Scheduled {
			s.note(name, "the snapshot %s", snapshot.Name)
		}
	}
	return err
}

func describe(p api.Placement) string {
	const format = "%s at %q with %d copies and %d local ones, failover %q, degrading after %d ms"
	return fmt.Sprintf(format, p.Mode, p.Sites, p.CopyCount, p.LocalCopies, p.Failover, p.DegradeAfterMs)
}

func (s *surveyor) addTrash(ctx context.Context) error {
	trash, err := s.client.ListRemoved(ctx)
	for _, r := range trash {
		s.note(r.Name, "the removed %s %s", r.Kind, r.ID)
	}
	return err
}

func (s *surveyor) addPolicies(ctx context.Context) error {
	defaults, errDefaults := s.client.Defaults(ctx)
	for _, d := range defaults {
		if d.Placement != nil {
			s.note(d.Folder, "the default %s", describe(*d.Placement))
		}
	}
	histories, errHistories := s.client.HistoryPolicies(ctx)
	for _, h := range histories {
		s.note(h.Name, "the history policy %+v, and then %+v", h.Policy, h.Next)
	}
	limits, errLimits := s.client.Limits(ctx)
	for _, l := range limits {
		s.note(l.Volume+l.VM+l.Folder, "the limit %+v", l.Rates)
	}
	return errors.Join(errDefaults, errHistories, errLimits)
}

func (s *surveyor) addReports(ctx context.Context) error {
	status, err := s.client.Status(ctx)
	if err != nil {
		return err
	}
	s.Problems = status.Alerts
	return s.client.Events(ctx, api.EventFilter{}, func(e api.Event) error {
		if e.Fields["weakened"] != "" && s.covers(e.Subject) {
			s.Weakened = append(s.Weakened, e.Text)
		}
		return nil
	})
}
