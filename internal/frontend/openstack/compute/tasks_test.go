package compute

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/frontend/openstack/cloud"
)

// hostsOnly is a service with a host in each condition.
type hostsOnly struct{ api.Service }

func (hostsOnly) LogEnds() string { return "" }

func (hostsOnly) HostList(context.Context) ([]api.Peer, error) {
	list := []api.Peer{{Name: "here", Figures: &api.Figures{}}, {Name: "up", Figures: &api.Figures{}}, {Name: "slow", Reachable: true}, {Name: "dead"}}
	for i := range list {
		list[i].Site, list[i].State = "ams", "active"
	}
	return list, nil
}

// jobsByState has one job in each state at each host. The state is its id.
type jobsByState struct{ cloud.Jobs }

func (jobsByState) RunningAt(_ context.Context, host string) ([]string, error) {
	if host == "ams/slow" {
		return nil, scstore.ErrUnreachable
	}
	return []string{string(job.Running)}, nil
}

func (jobsByState) JobAt(_ context.Context, _, id string) (api.Job, error) {
	if id == "forgotten" {
		return api.Job{}, job.NotFound(id)
	}
	return api.Job{State: job.State(id), EndedAt: &cloud.Epoch}, nil
}

func TestStatus_FollowsTheJob(t *testing.T) {
	c := cloud.NewRegion(t.Context(), cloud.Options{Service: hostsOnly{}, Jobs: jobsByState{}, Host: "here"}, cloud.Epoch.Add(time.Hour)).Background()
	for _, test := range []struct{ task, host, job, want string }{
		{spawning, "up", "running", "BUILD"},
		{spawning, "slow", "running", "BUILD"},
		{spawning, "dead", "running", failed},
		{spawning, "removed", "running", failed},
		{spawning, "up", "broken", failed},
		{spawning, "up", "forgotten", failed},
		{migrating, "up", "running", "MIGRATING"},
		{migrating, "dead", "running", active},
		{migrating, "here", "broken", active},
		{rebooting, "up", "done", active},
		{resizing, "up", "done", verifyResize},
		{resizing, "up", "broken", active},
		// Release 0.2 names no job.
		{rebooting, "up", "", "REBOOT"},
		{rebooting, "dead", "", active},
		{rebooting, "here", "", active},
		{spawning, "here", "", failed},
	} {
		name, s := "other", &instance{}
		if test.task == resizing {
			name = coldMigration
		}
		record := fmt.Sprintf(`{"Task": %q, "TaskHost": %q, "Actions": [{"Name": %q, "Request": "req-1", "Start": "1970-01-01T00:00:00Z", "Job": %q}]}`, test.task, test.host, name, test.job)
		if err := json.Unmarshal([]byte(record), &s.server); err != nil {
			t.Fatal(err)
		}
		if test.task != spawning {
			s.VM, s.vm = "1", &api.VM{State: api.VMRunning}
		}
		stored := s.Actions
		if e := c.NewSurvey(t.Context()).EndOf(stored[0].Job, stored[0].Start, s.TaskHost); e != nil {
			e.Request = "req-1"
			s.settle(e)
		}
		if got := s.status(); got != test.want || !stored[0].End.IsZero() {
			t.Errorf("%+v: got %s, and the shared record has %+v", test, got, stored[0])
		}
	}
}
