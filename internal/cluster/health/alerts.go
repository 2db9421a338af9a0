package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// alertInterval is how often a host checks for what nobody reports. A problem counts when it is there twice in a
// row, so a restart is none.
const alertInterval = 5 * time.Second

// The pause between two recounts of a disk that looks full. A recount reads the whole map, so a long one is followed
// by a longer pause.
const (
	recountPause  = 30 * time.Second
	recountFactor = 50
)

// alert is a problem that is there or not. Its text never changes while it lasts.
type alert struct{ subject, text string }

// alerts are the problems of the last check, and whether people were told.
type alerts map[alert]bool

// next returns the events of another check.
func (a alerts) next(now []alert) (events []api.Event) {
	add := func(p alert, state, text string) {
		events = append(events, api.Event{Kind: api.EventAlert, Subject: p.subject, Text: text, Fields: map[string]string{"state": state}})
	}
	for _, p := range now {
		told, known := a[p]
		if known && !told {
			add(p, "begun", p.text)
		}
		a[p] = known
	}
	for p, told := range a {
		if slices.Contains(now, p) {
			continue
		}
		if delete(a, p); told {
			add(p, "ended", "no longer: "+p.text)
		}
	}
	return events
}

// Alert tells of problems that begin and end, until ctx ends.
func (h *Health) Alert(ctx context.Context, tell func(context.Context, api.Event)) {
	again, known := time.NewTicker(alertInterval), alerts{}
	defer again.Stop()
	var recountAt time.Time
	for {
		select {
		case <-again.C:
		case <-ctx.Done():
			return
		}
		if begun := time.Now(); begun.After(recountAt) && h.o.Store.recount(ctx) {
			recountAt = time.Now().Add(max(recountPause, recountFactor*time.Since(begun)))
		}
		st := h.o.Cluster.Status()
		now := clusterAlerts(st)
		if len(h.o.Store.checkSpace()) > 0 {
			now = append(now, alert{st.Host, fmt.Sprintf("host %s has little space on its disk", st.Host)})
		}
		for _, f := range h.o.Alerts() {
			now = append(now, alert{st.Host, f.Message})
		}
		for _, e := range known.next(now) {
			tell(ctx, e)
		}
	}
}

func clusterAlerts(st cluster.Status) (list []alert) {
	for _, h := range st.Hosts {
		if !h.Reachable && h.LastErr != nil && h.State == meta.HostActive {
			list = append(list, alert{h.Name, fmt.Sprintf("host %s cannot reach host %s of site %s", st.Host, h.Name, h.Site)})
		}
	}
	if slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool { return !g.Majority }) {
		list = append(list, alert{st.Host, fmt.Sprintf("host %s is without a majority: it cannot change anything", st.Host)})
	}
	return list
}
