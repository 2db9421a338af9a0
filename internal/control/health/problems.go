package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/problem"
	"scstore/propagate/quicnet"
)

const (
	// checkInterval is how often a host checks itself while nobody asks.
	checkInterval = 5 * time.Second
	// skewLimit is the difference between hosts' clocks beyond which it is a problem.
	skewLimit = 2 * time.Second

	// The pause between two recounts of a disk that looks full. A recount reads the whole map, so a long one is followed
	// by a longer pause.
	recountPause  = 30 * time.Second
	recountFactor = 50
)

// HealthTask returns the background work that notices problems while nobody asks, so that they become events.
func (h *Health) HealthTask() control.Runnable {
	recountAt := time.Now().Add(checkInterval)
	return control.NewQueue(control.Every("health", checkInterval, func(ctx context.Context) error {
		if begun := time.Now(); begun.After(recountAt) && h.o.Store.recount(ctx) {
			recountAt = time.Now().Add(max(recountPause, recountFactor*time.Since(begun)))
		}
		h.damage.refresh(h.o.Store.Blocks, h.o.Cluster.Status().Host, h.o.NameOf)
		h.probe.Refresh()
		return nil
	}))
}

// check returns the problems that this package knows how to find.
func (h *Health) check() []problem.Problem {
	st := h.o.Cluster.Status()
	return slices.Concat(
		h.groupProblems(st), hostProblems(st), clockProblems(st), h.o.Store.Problems(st.Host), h.damage.problems(),
		h.copyProblems(st.Host), h.o.Volumes.Problems(), h.o.HostProblems(),
	)
}

// groupProblems lists what keeps this host from deciding. Groups lose their majorities together, so that is one problem.
func (h *Health) groupProblems(st cluster.Status) (list []problem.Problem) {
	if err := h.o.Cluster.Failure(); err != nil {
		list = append(list, problem.MustLeave.OfHost(st.Host, "cluster", problem.Values{"error": err.Error()}))
	}
	if st.Authority != nil {
		list = append(list, problem.AuthorityMissing.OfHost(st.Host, "cluster", problem.Values{"error": st.Authority.Error()}))
	}
	lost := h.o.Losses.See(st.Groups, time.Now())
	var without []time.Time
	for _, g := range st.Groups {
		since, none := lost[g.Group]
		switch {
		case g.Err != nil:
			group := fmt.Sprint(g.Group)
			halted := problem.GroupHalted.OfHost(st.Host, "cluster", problem.Values{"group": group, "error": g.Err.Error()})
			halted.Key = group
			list = append(list, halted)
		case none:
			without = append(without, since)
		}
	}
	if len(without) == 0 {
		return list
	}
	values := problem.Values{"since": slices.MinFunc(without, time.Time.Compare).UTC().Format(time.RFC3339), "groups": ""}
	if len(without) < len(st.Groups) {
		values["groups"] = fmt.Sprintf(", in %d of %d groups", len(without), len(st.Groups))
	}
	return append(list, problem.NoMajority.OfHost(st.Host, "cluster", values))
}

// hostProblems lists the other hosts that are not working members, and another cluster that expects one of its members at
// this host's address.
func hostProblems(st cluster.Status) (list []problem.Problem) {
	if st.Notice != "" {
		values := problem.Values{"notice": st.Notice, "join": shell.Host().Join()}
		list = append(list, problem.ForeignCluster.OfHost(st.Host, "cluster", values))
	}
	for _, h := range st.Hosts {
		values := problem.Values{"here": st.Host, "site": string(h.Site), "place": lostPlace(st, h)}
		switch {
		case h.Here || h.State == meta.HostRemoved:
		case h.Strayed:
			list = append(list, problem.HistoryDiverged.OfHost(h.Name, "host "+h.Name, values))
		case h.State == meta.HostJoining && !h.Reachable && st.Incarnation > 1 && !quicnet.IsForeign(h.LastErr):
			// Starting such a host is not enough, so this comes before the next case.
			list = append(list, problem.HostNotRejoined.OfHost(h.Name, "cluster", values))
		case !h.Reachable && h.LastErr != nil:
			kind := problem.HostUnreachable
			if quicnet.IsForeign(h.LastErr) {
				kind = problem.HostReplaced
			}
			values["error"], values["join"] = h.LastErr.Error(), shell.Host().Join()
			list = append(list, problem.AnnouncedIf(h.State == meta.HostActive, kind.OfHost(h.Name, "cluster", values))...)
		case h.Quiet && h.State == meta.HostActive: // its volumes count as unprotected long before its connection ends
			values["error"] = "it has stopped answering"
			list = append(list, problem.HostUnreachable.OfHost(h.Name, "cluster", values))
		case h.State == meta.HostJoining:
			list = append(list, problem.HostJoining.OfHost(h.Name, "cluster", values))
		}
	}
	return list
}

// lostPlace returns what to fail over if a host is silent: its site if no host answers there, and otherwise the host.
func lostPlace(st cluster.Status, lost cluster.HostStatus) string {
	answersThere := func(h cluster.HostStatus) bool {
		return h.Site == lost.Site && h.State != meta.HostRemoved && h.Answers()
	}
	if slices.ContainsFunc(st.Hosts, answersThere) {
		return string(lost.Site) + "/" + lost.Name
	}
	return string(lost.Site)
}

// clockProblems lists the hosts with wrong wall clocks. If this host's clock differs from those of most others, this host's
// is the wrong one.
func clockProblems(st cluster.Status) (list []problem.Problem) {
	add := func(host, whose string, ahead time.Duration, others string) {
		values := problem.Values{"here": st.Host, "whose": whose, "difference": quicnet.Apart(ahead), "others": others}
		list = append(list, problem.ClockWrong.OfHost(host, "clock", values))
	}
	heard := slices.DeleteFunc(slices.Clone(st.Hosts), func(h cluster.HostStatus) bool {
		return h.Here || h.State == meta.HostRemoved || !h.Heard
	})
	var skews []time.Duration
	for _, h := range heard {
		skews = append(skews, h.Skew)
	}
	slices.Sort(skews)
	own := time.Duration(0) // by how much this host's clock is ahead
	if n := len(skews); n >= 2 && skews[n-1]-skews[0] <= skewLimit && (skews[0] > skewLimit || skews[n-1] < -skewLimit) {
		own = -skews[n/2]
		add(st.Host, "this host", own, "those of the other hosts")
	}
	for _, h := range heard {
		if (h.Skew + own).Abs() > skewLimit {
			add(h.Name, "host "+h.Name, h.Skew, "this host's")
		}
	}
	return list
}

// copyProblems lists the volumes that this host does not serve, and the copies for which it has no space.
func (h *Health) copyProblems(here string) (list []problem.Problem) {
	for _, d := range h.o.Volumes.Doubts() {
		values := problem.Values{"here": here, "error": d.Err.Error(), "remedy": ""}
		if hint, ok := errors.AsType[*scstore.HintError](d.Err); ok {
			values["remedy"] = hint.Hint
		}
		p := problem.VolumeInDoubt.Of(d.Name, values)
		p.VolumeID = d.ID.String()
		if d.Name != p.VolumeID {
			p.Volume = d.Name
		}
		list = append(list, p)
	}
	for _, l := range h.o.Volumes.Lacking() {
		values := problem.Values{"here": here, "needed": wholeMiB(l.NeedsBytes + 1<<20 - 1), "missing": wholeMiB(l.LacksBytes + 1<<20 - 1)}
		list = append(list, problem.CopyLacksSpace.Of(l.Volume, values))
	}
	return list
}

func wholeMiB(bytes int64) string { return strconv.FormatInt(bytes>>20, 10) }

// unusable describes those of some problems that keep this host from deciding.
func unusable(problems []problem.Problem) string {
	var list []string
	for _, p := range problems {
		if p.Kind == problem.MustLeave || p.Kind == problem.GroupHalted || p.Kind == problem.NoMajority {
			list = append(list, p.Message)
		}
	}
	return strings.Join(list, "; ")
}

// worst describes the first problem in one sentence; empty if there is none.
func worst(problems []problem.Problem) string {
	switch len(problems) {
	case 0:
		return ""
	case 1:
		return problems[0].Message
	}
	return fmt.Sprintf("%s; and %d more", problems[0].Message, len(problems)-1)
}

// maxHints keeps a status on one screen.
const maxHints = 3

// firstHints returns the remedies of the first problems, each one once.
func firstHints(findings []api.Finding) (hints []string) {
	for _, f := range findings {
		if f.Hint != "" && len(hints) < maxHints && !slices.Contains(hints, f.Hint) {
			hints = append(hints, f.Hint)
		}
	}
	return hints
}
