package notice_test

import (
	"testing"
	"time"
)

func TestNotice_HasTheProvidersDeadline(t *testing.T) {
	const usual = 17 * time.Second
	now := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	maintenance := func(machineType string) map[string]string {
		return map[string]string{
			preempted: "FALSE", "/computeMetadata/v1/instance/maintenance-event": "TERMINATE_ON_HOST_MAINTENANCE",
			"/computeMetadata/v1/instance/machine-type": machineType,
		}
	}
	for name, c := range map[string]struct {
		answers map[string]string
		want    time.Duration
	}{
		"gcp maintenance":      {maintenance("projects/1/machineTypes/n2-standard-4"), time.Minute},
		"gcp with GPUs":        {maintenance("projects/1/machineTypes/a2-highgpu-1g"), time.Hour},
		"gcp of no known type": {maintenance(""), time.Minute},
		"gcp preemption":       {map[string]string{preempted: "TRUE"}, usual},
		"aws stop":             {map[string]string{token: "t", action: `{"action":"stop","time":"2020-01-01T00:02:00Z"}`}, 2 * time.Minute},
		"aws hibernation":      {map[string]string{token: "t", action: `{"action":"hibernate","time":"2020-01-01T00:02:00Z"}`}, 0},
	} {
		_, source := serve(t, "", c.answers)
		n, err := source.Ask(t.Context())
		if got := n.Deadline(now, usual).Sub(now); err != nil || !n.Leaves || got != c.want {
			t.Errorf("%s: %+v leaves %v, %v; want %v", name, n, got, err, c.want)
		}
	}
}
