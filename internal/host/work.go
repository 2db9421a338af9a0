package host

import (
	"cmp"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/storage/replica"
)

// work returns what depends on this host and has no record in the log: what it creates, its jobs, and its clients.
func (h *Host) work() (list []api.Dependent) {
	const wait = "wait for the job to finish, or cancel it (scstore job ls); then repeat the command"
	creating := h.placer.Creating()
	for _, name := range creating {
		list = append(list, api.Dependent{Kind: api.DependsCreation, Name: name, Hint: wait})
	}
	for _, j := range h.jobList.List() {
		if j.State == job.Running && j.Kind != api.JobDrain && !slices.Contains(creating, j.About) {
			list = append(list, api.Dependent{Kind: api.DependsJob, Name: strings.TrimSpace(j.Kind + " " + j.About), Hint: wait})
		}
	}
	for _, id := range replica.Relayed(h.replicas) {
		name, _ := h.Names.NameHere(id.String())
		list = append(list, api.Dependent{Kind: api.DependsJob, Name: "move " + cmp.Or(name, id.String()), Hint: "wait until scstore volume info shows no missing blocks"})
	}
	return append(list, h.Clients()...)
}
