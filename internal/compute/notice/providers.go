package notice

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

// aws has a token, unless the service is of version 1.
type aws struct{ token string }

// get asks with the token. If that has expired, it asks again with a new one.
func (p *aws) get(ctx context.Context, c *client, path string) (answer string, found bool, err error) {
	for range 2 {
		if p.token == "" {
			token, _, _ := c.send(ctx, request{method: http.MethodPut, path: "/latest/api/token", header: "X-aws-ec2-metadata-token-ttl-seconds", value: "21600"})
			if !strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) { // without one, the next answer says what is wrong
				p.token = token
			}
		}
		answer, found, err = c.send(ctx, request{path: "/latest/meta-data/" + path, header: "X-aws-ec2-metadata-token", value: p.token})
		if !errors.Is(err, statusError(http.StatusUnauthorized)) {
			break
		}
		p.token = ""
	}
	return answer, found, err
}

// decode is get for an answer in JSON.
func (p *aws) decode(ctx context.Context, c *client, path string, into any) (found bool, err error) {
	answer, found, err := p.get(ctx, c, path)
	if found && json.Unmarshal([]byte(answer), into) != nil {
		return false, garbled(answer)
	}
	return found, err
}

func (p *aws) ask(ctx context.Context, c *client) (n Notice, sure bool, err error) {
	var spot struct {
		Action string
		Time   time.Time
	}
	switch found, err := p.decode(ctx, c, "spot/instance-action", &spot); {
	case err != nil:
		return n, false, err
	case found && !slices.Contains([]string{"terminate", "stop", "hibernate"}, spot.Action):
		return n, false, garbled(spot.Action)
	case found:
		return Notice{Leaves: true, By: spot.Time.UTC(), AtOnce: spot.Action == "hibernate", Why: "AWS will " + spot.Action + " this spot instance"}, true, nil
	}
	var risk struct{ NoticeTime time.Time }
	if _, err = p.decode(ctx, c, "events/recommendations/rebalance", &risk); !risk.NoticeTime.IsZero() {
		n = Notice{By: risk.NoticeTime.UTC(), Why: "AWS recommends a rebalance"}
	}
	var events []struct{ Code, State, NotBefore string }
	if err == nil {
		_, err = p.decode(ctx, c, "events/maintenance/scheduled", &events)
	}
	for _, e := range events {
		if by, unread := time.Parse("2 Jan 2006 15:04:05 MST", e.NotBefore); unread == nil && e.State == "active" && time.Until(by) < Horizon {
			n = first(n, Notice{Leaves: true, By: by.UTC(), Why: fmt.Sprintf("AWS has scheduled %.40q", e.Code)})
		}
	}
	return n, err == nil && (p.token != "" || n != Notice{}), err
}

const gcpPath = "/computeMetadata/v1"

type gcp struct{}

func (gcp) ask(ctx context.Context, c *client) (n Notice, sure bool, err error) {
	get := func(name string) (string, error) {
		answer, _, err := c.send(ctx, request{path: gcpPath + "/instance/" + name, header: "Metadata-Flavor", value: "Google"})
		return answer, err
	}
	switch preempted, err := get("preempted"); {
	case err != nil:
		return n, false, err
	case preempted == "TRUE":
		return Notice{Leaves: true, Why: "Google Cloud preempts this machine"}, true, nil
	case preempted != "FALSE":
		return n, false, garbled(preempted)
	}
	event, err := get("maintenance-event")
	if strings.HasPrefix(event, "TERMINATE_") {
		machineType, _ := get("machine-type") // without it, the shorter time holds
		n = Notice{Leaves: true, Left: gcpMaintenanceTime(machineType), Why: "Google Cloud stops this machine for maintenance"}
	}
	return n, true, err
}

// gcpMaintenanceTime returns the notice for a machine type such as projects/1/machineTypes/a2-highgpu-1g: an hour
// with GPUs, else 60 s. An N1 type does not tell whether it has any, so it gets the shorter time.
func gcpMaintenanceTime(machineType string) time.Duration {
	series, _, _ := strings.Cut(path.Base(machineType), "-")
	if slices.Contains([]string{"a2", "a3", "a4", "a4x", "g2", "g4"}, series) {
		return time.Hour
	}
	return time.Minute
}

// azure knows the machine's name, because events of its neighbours arrive too.
type azure struct {
	name  string
	awake bool // the service has answered
}

// azureWaking is how long its first answer can take.
const azureWaking = 2*time.Minute + 10*time.Second

func (p *azure) ask(ctx context.Context, c *client) (n Notice, sure bool, err error) {
	r := request{path: "/metadata/scheduledevents?api-version=2020-07-01", header: "Metadata", value: "true"}
	if !p.awake && c.base == linkLocal {
		r.timeout = azureWaking
	}
	answer, _, err := c.send(ctx, r)
	if err != nil {
		return n, false, err
	}
	var all struct {
		DocumentIncarnation *int64
		Events              []struct {
			EventType, NotBefore string
			Resources            []string
		}
	}
	if json.Unmarshal([]byte(answer), &all) != nil || all.DocumentIncarnation == nil {
		return n, false, garbled(answer)
	}
	p.awake = true
	for _, e := range all.Events {
		by, _ := time.Parse(time.RFC1123, e.NotBefore) // an event that has started has none
		if !slices.Contains([]string{"Preempt", "Terminate", "Redeploy", "Reboot"}, e.EventType) || time.Until(by) > Horizon {
			continue
		}
		if err := p.learnName(ctx, c); err != nil {
			return Notice{}, true, err
		}
		if slices.ContainsFunc(e.Resources, func(name string) bool { return strings.EqualFold(name, p.name) }) {
			n = first(n, Notice{Leaves: true, By: by.UTC(), Why: "Azure has scheduled " + e.EventType + " for this machine"})
		}
	}
	return n, true, nil
}

// learnName asks for the machine's name. If the service has none, it is the one in the kernel.
func (p *azure) learnName(ctx context.Context, c *client) (err error) {
	if p.name == "" {
		p.name, _, err = c.send(ctx, request{path: "/metadata/instance/compute/name?api-version=2021-01-01&format=text", header: "Metadata", value: "true"})
	}
	if p.name == "" && err == nil {
		p.name, err = os.Hostname()
	}
	return err
}
