// Package drill proves that VMs would boot at another site, or from a backup: it starts clones of them there, and records what happens.
//
//	drill   the API's call: where the drill runs, and its verdicts
//	data    the restore point that each clone gets, and its age
//	stage   the clones and their networks, and their removal
//	restore a clone from a backup instead
//
// Invariants:
//
//	I1 A clone is based only on positions that the host of the drill has completely, or only on a backup.
//	I2 A host runs one drill at a time, and all that the drill makes has the host's id in its name. So the host finds
//	   what a crash has left, without a record.
//
// Concurrency: all methods of Service are safe for concurrent use.
package drill

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup"
	"scstore/internal/base/retry"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/control"
	"scstore/internal/network"
	"scstore/internal/storage/history"
)

// The limits of a drill.
const (
	MaxVMs    = 32
	MaxWithin = time.Hour

	defaultWithin = 5 * time.Minute
	// turnPatience is how long a drill waits for another one at its host.
	turnPatience = 10 * time.Minute
	pollPeriod   = 200 * time.Millisecond
	// maxChoices limits the hosts that one drill tries.
	maxChoices = 3
)

// Host has the calls of this host that a drill makes, as an admin would.
type Host interface {
	api.Catalog
	api.VMService
	api.Histories
}

// Options are the options of New.
type Options struct {
	Here     meta.HostID
	Log      control.Membership
	Host     Host
	Hosts    *peers.Hosts
	Networks *network.Networks
	Recorder *history.Recorder
	Backups  *backup.Restorer
	// Answers reports whether the agent of a guest at this host answers.
	Answers func(context.Context, meta.VMID) bool
	Tell    func(context.Context, api.Event)
	Logger  *slog.Logger
}

// Service has the API's call.
type Service struct {
	o    Options
	turn chan struct{} // has an element while a drill runs here (I2)
}

var _ api.Drilling = (*Service)(nil)

// New returns the drills of a host.
func New(o Options) *Service { return &Service{o, make(chan struct{}, 1)} }

// subject is one VM in a drill.
type subject struct {
	meta.PlacedVM // only the name, if the VM is only in a backup
	group         meta.GroupID
	verdict       api.DrillVerdict
	pointMs       int64   // of which its clone is made
	clone         meta.VM // zero until it exists
	cloneGroup    meta.GroupID
}

// failure says that the VMs could not be taken over as they are. It is a verdict, and no error of the command.
type failure struct{ error }

// Drill is that of api.Drilling.
func (s *Service) Drill(ctx context.Context, name string, req api.Drill) (api.DrillReport, error) {
	out, err := s.drill(retry.Ensure(ctx), name, req)
	if _, passedOn := caller.Host(ctx); err != nil && !passedOn {
		err = fmt.Errorf("drill of %q: %w", name, err)
	}
	return out, err
}

func (s *Service) drill(ctx context.Context, name string, req api.Drill) (out api.DrillReport, err error) {
	subjects, err := s.subjects(ctx, append([]string{name}, req.With...), req)
	if err != nil {
		return out, err
	}
	if _, passedOn := caller.Host(ctx); passedOn || req.From != "" {
		return s.drillAt(ctx, s.o.Here, subjects, name, req)
	}
	for try := 1; ; try++ {
		host, err := s.chooseHost(ctx, subjects, req.To)
		if err != nil {
			return s.conclude(ctx, subjects, nil, err)
		}
		out, err = s.drillAt(ctx, host, subjects, name, req)
		if !errors.Is(err, scstore.ErrBusy) || try == maxChoices || !s.hasGivenUpACopy(ctx, subjects, host) {
			return out, err
		}
	}
}

// hasGivenUpACopy reports whether a host that was chosen lacks a copy by now, as it may after a change of placement.
func (s *Service) hasGivenUpACopy(ctx context.Context, subjects []*subject, host meta.HostID) bool {
	if control.CatchUp(ctx, s.o.Log) != nil {
		return false
	}
	return slices.ContainsFunc(subjects, func(sub *subject) bool { return !s.hasCopy(sub, host) })
}

// drillAt carries a drill out at a host.
func (s *Service) drillAt(ctx context.Context, host meta.HostID, subjects []*subject, name string, req api.Drill) (api.DrillReport, error) {
	if host != s.o.Here {
		there, err := s.o.Hosts.Client(ctx, host)
		if err != nil {
			return s.conclude(ctx, subjects, nil, failure{err})
		}
		return there.Drill(ctx, name, req)
	}
	warnings, err := s.runHere(ctx, subjects, req)
	return s.conclude(ctx, subjects, warnings, err)
}

// conclude records the verdicts of a drill that has ended with err, unless that is an error of the command.
func (s *Service) conclude(ctx context.Context, subjects []*subject, warnings []string, err error) (api.DrillReport, error) {
	out := api.DrillReport{Warnings: warnings}
	if _, isVerdict := errors.AsType[failure](err); ctx.Err() != nil || err != nil && !isVerdict {
		return out, cmp.Or(context.Cause(ctx), err)
	}
	out.Passed = true
	for _, sub := range subjects {
		if err != nil {
			sub.verdict.Failure = err.Error()
		}
		out.Passed, out.Verdicts = out.Passed && sub.verdict.Passed, append(out.Verdicts, sub.verdict)
		if vm, err := s.o.Host.VM(ctx, sub.Name); err == nil && vm.IfLost != nil && sub.verdict.From == "" {
			out.IfLost = append(out.IfLost, *vm.IfLost)
		}
		if err := s.record(retry.Anew(ctx), sub); err != nil {
			out.Warnings = append(out.Warnings, fmt.Sprintf("the verdict on %s is not recorded: %v", sub.Name, err))
		}
	}
	return out, nil
}

// subjects checks a request, and returns its VMs. Errors: ErrInvalid, ErrNotFound; those of Raise.
func (s *Service) subjects(ctx context.Context, names []string, req api.Drill) (list []*subject, err error) {
	switch {
	case len(names) > MaxVMs || len(slices.Compact(slices.Sorted(slices.Values(names)))) < len(names):
		return nil, fmt.Errorf("want up to %d different VMs: %w", MaxVMs, scstore.ErrInvalid)
	case req.From != "" && req.To != "":
		return nil, scstore.Hint(fmt.Errorf("a drill from a backup runs at the host that gets the command: %w", scstore.ErrInvalid), "run scstore vm drill --from TARGET without --to")
	case req.WithinMs < 0 || req.WithinMs > MaxWithin.Milliseconds():
		return nil, fmt.Errorf("a guest may get at most an hour to answer: %w", scstore.ErrInvalid)
	}
	for _, name := range names {
		var named meta.VMName
		sub, known := &subject{verdict: api.DrillVerdict{VM: name, At: wallclock.Now().UTC(), Port: req.Port, From: req.From}}, false
		if err = s.o.Log.Read(ctx, meta.GroupNamespace, func(st *meta.State) { named, known = st.VMName(name) }); known {
			sub.group, err = named.Group, s.o.Log.Read(ctx, named.Group, func(st *meta.State) { sub.PlacedVM, known = st.VM(named.ID) })
		}
		if err != nil {
			return nil, err
		} else if req.From != "" {
			sub.Name, list = name, append(list, sub)
			continue
		} else if !known || api.InDrill(name) {
			return nil, scstore.Hint(fmt.Errorf("virtual machine %q: %w", name, scstore.ErrNotFound), "list the VMs with scstore vm ls")
		}
		if cards, err := s.o.Networks.Cards(sub.Volumes()...); err == nil && len(cards) == 0 && req.Port != 0 {
			return nil, errNoCard(name)
		}
		for _, g := range []meta.GroupID{meta.GroupNamespace, sub.group} {
			if _, err := s.o.Log.Raise(ctx, g, meta.LevelHistory); err != nil {
				return nil, err
			}
		}
		list = append(list, sub)
	}
	return list, nil
}

func errNoCard(name string) error {
	return scstore.Hint(fmt.Errorf("%s has no network card: %w", name, scstore.ErrInvalid), "leave out the port to wait for the guest's agent")
}

// chooseHost returns a host at a place that has copies of all VMs. It prefers the one that would take the first VM over.
func (s *Service) chooseHost(ctx context.Context, subjects []*subject, to string) (meta.HostID, error) {
	first, err := s.o.Host.VM(ctx, subjects[0].Name)
	if err != nil {
		return "", err
	}
	lost := cmp.Or(first.IfLost, &api.IfLost{})
	place := func(h cluster.HostStatus) string { return string(h.Site) + "/" + h.Name }
	hosts := slices.DeleteFunc(s.o.Log.Status().Hosts, func(h cluster.HostStatus) bool {
		return h.State == meta.HostRemoved || to == "" && h.Disk == subjects[0].Host() || to != "" && !slices.Contains([]string{string(h.Site), h.Name, place(h)}, to)
	})
	if len(hosts) == 0 && to != "" {
		return "", scstore.Hint(fmt.Errorf("site or host %q: %w", to, scstore.ErrNotFound), "list the sites and hosts with scstore host ls")
	}
	hosts = slices.DeleteFunc(hosts, func(h cluster.HostStatus) bool {
		return slices.ContainsFunc(subjects, func(sub *subject) bool { return !s.hasCopy(sub, h.Disk) })
	})
	switch {
	case len(hosts) > 0:
	case to != "" || len(subjects) > 1:
		return "", scstore.Hint(fmt.Errorf("no host %s has a complete copy of all disks: %w", cmp.Or(prefixed("at ", to), "elsewhere"), scstore.ErrInvalid), "see scstore volume info, and scstore placement set")
	default:
		return "", failure{errors.New("no other host has a complete copy of all its disks; give the disks a placement, or run the drill at the VM's own site: scstore vm drill VM --to SITE")}
	}
	for _, wanted := range []string{lost.Site.Successor, lost.Host.Successor, ""} {
		if i := slices.IndexFunc(hosts, func(h cluster.HostStatus) bool { return h.Answers() && cmp.Or(wanted, place(h)) == place(h) }); i >= 0 {
			return hosts[i].Disk, nil
		}
	}
	return "", failure{fmt.Errorf("host %s, which has its copy, does not answer", place(hosts[0]))}
}

func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

func (s *Service) hasCopy(sub *subject, host meta.HostID) (yes bool) {
	_ = s.o.Log.View(sub.group, func(st *meta.State) { // the log only fails when the host ends
		yes = !slices.ContainsFunc(sub.Volumes(), func(id scstore.VolumeID) bool {
			return !slices.ContainsFunc(st.Replicas(id), func(r meta.Replica) bool { return r.Disk == host && r.Complete != scstore.Position{} })
		})
	})
	return yes || host == sub.Host()
}

// runHere carries a drill out at this host, and fills in the verdicts.
func (s *Service) runHere(ctx context.Context, subjects []*subject, req api.Drill) (warnings []string, err error) {
	if len(s.turn) > 0 {
		retry.Tell(ctx, "another drill at host "+s.o.Log.HostName(s.o.Here))
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-time.After(turnPatience):
		return nil, fmt.Errorf("host %s runs another drill: %w", s.o.Log.HostName(s.o.Here), scstore.ErrBusy)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	st := newStage(s.o)
	if err := st.clear(ctx); err != nil {
		return nil, fmt.Errorf("remove what an earlier drill has left: %w", err)
	}
	defer func() {
		if err := st.clear(retry.Anew(ctx)); err != nil {
			warnings = append(warnings, fmt.Sprintf("folder %s is not removed yet, and its host tries again: %v", st.folder, err))
		}
	}()
	if err := st.build(ctx, subjects, req); err != nil {
		return nil, err
	}
	retry.Tell(ctx, "the guests to answer")
	var guests sync.WaitGroup
	for _, sub := range subjects {
		guests.Go(func() {
			if err := s.boot(retry.Begin(ctx, 0, nil), sub, req); err != nil {
				sub.verdict.Failure = strings.ReplaceAll(err.Error(), st.folder+"/", "")
			}
		})
	}
	guests.Wait()
	return nil, nil
}

// boot starts a clone, and waits until it answers.
func (s *Service) boot(ctx context.Context, sub *subject, req api.Drill) error {
	cards, err := s.o.Networks.Cards(sub.clone.Volumes()...)
	begun, within := time.Now(), cmp.Or(time.Duration(req.WithinMs)*time.Millisecond, defaultWithin)
	if err == nil {
		_, err = s.o.Host.StartVM(ctx, sub.clone.Name)
	}
	what, answers := "its agent (qemu-guest-agent) has not answered", func() bool { return s.o.Answers(ctx, sub.clone.ID) }
	if req.Port != 0 {
		what, answers = fmt.Sprintf("it has accepted no connection at port %d", req.Port), func() bool {
			return slices.ContainsFunc(cards, func(c network.Card) bool { return network.Knock(s.o.Networks, c, req.Port) })
		}
	}
	for ; err == nil && !answers(); time.Sleep(pollPeriod) {
		var now meta.PlacedVM
		switch err = errors.Join(context.Cause(ctx), s.o.Log.View(sub.cloneGroup, func(st *meta.State) { now, _ = st.VM(sub.clone.ID) })); {
		case now.Wanted != meta.VMRunning:
			err = fmt.Errorf("the guest has ended before it answered%s", prefixed(": ", now.Report.Detail))
		case time.Since(begun) > within:
			err = fmt.Errorf("%s within %s", what, userinput.ShowDuration(within))
		}
	}
	if err == nil {
		sub.verdict.Passed, sub.verdict.BootMs = true, max(time.Since(begun).Milliseconds(), 1)
	}
	return err
}

// record keeps a verdict with the first disk of its VM, and makes it an event.
func (s *Service) record(ctx context.Context, sub *subject) error {
	v := sub.verdict
	e := api.Event{Kind: api.EventVM, Subject: v.VM, Text: fmt.Sprintf("machine %s has failed a drill: %s", v.VM, v.Failure), Fields: map[string]string{"passed": strconv.FormatBool(v.Passed)}}
	if v.Passed {
		e.Text, e.Fields["boot_ms"] = fmt.Sprintf("machine %s has passed a drill at %s", v.VM, v.Host), fmt.Sprint(v.BootMs)
	}
	if v.DataAgeMs != nil {
		e.Fields["data_age_ms"] = fmt.Sprint(*v.DataAgeMs)
	}
	memo := meta.MemoDrill
	if v.From != "" {
		memo, e.Fields["from"] = meta.MemoBackupDrill, v.From
	}
	if s.o.Tell(ctx, e); len(sub.Disks) == 0 {
		return nil
	}
	text, _ := json.Marshal(v) // it has only numbers and texts
	_, err := s.o.Log.Propose(ctx, sub.group, meta.SetMemo{ID: sub.Disks[0].Volume, Memo: memo, Text: string(text)})
	return err
}

// tidyInterval is how often a host looks for the remains of a drill.
const tidyInterval = 5 * time.Second

// Task returns the background work that removes what an interrupted drill has left.
func (s *Service) Task() control.Runnable {
	task := control.Every("remains of drills", tidyInterval, func(ctx context.Context) error {
		select {
		case s.turn <- struct{}{}:
			defer func() { <-s.turn }()
			return newStage(s.o).clear(retry.Ensure(ctx))
		default:
			return nil
		}
	})
	task.NeedsCurrentState = true
	return control.NewQueue(task)
}
