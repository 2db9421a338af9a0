package compute

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/plural"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// moveRequest has the arguments of the three moves. Disks always move with their VM, so what clients say
// about shared storage is true either way.
type moveRequest struct {
	Host     string     `json:"host"`
	Block    any        `json:"block_migration"`
	Shared   any        `json:"onSharedStorage"`
	Commit   any        `json:"disk_over_commit"`
	Force    cloud.Flag `json:"force"` // the rules hold all the same
	Password string     `json:"adminPass"`
}

// destinationOf returns the host to which a request moves a server. Its host may be a zone, too. Without one, the server
// stays in the zone that it was created with.
func destinationOf(c *cloud.Call, s *instance, arguments json.RawMessage) (string, error) {
	var req moveRequest
	err := cloud.Decode(arguments, &req)
	hosts, unread := c.AllHosts()
	if err = cmp.Or(err, unread); err != nil {
		return "", err
	}
	zone, host := "", req.Host
	if host == "" {
		zone = s.Zone
	} else if _, unknown := c.HostNamed(host); unknown != nil && slices.Contains(cloud.Zones(hosts), host) {
		zone, host = host, ""
	}
	to, err := placeNamed(c, zone, host)
	if err != nil {
		return "", err
	}
	to, err = bestHost(c, s, api.PlaceVM{To: to, Lost: s.silent})
	return path.Base(to), err
}

func moveServer(c *cloud.Call, s *instance, host string, req api.Migrate) (*api.Migration, error) {
	to, err := c.HostNamed(host)
	if err != nil {
		return nil, err
	}
	if req.To = cloud.PlaceOf(to); req.Cold {
		req.GraceMs = max(1, patience(c, s).Milliseconds())
	}
	m, err := c.Service.MigrateVM(c.Ctx, s.Machine, req, job.Of(c.Ctx).Progress)
	if err != nil {
		return nil, err
	}
	return &m, nil
}

func migrateLive(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := destinationOf(c, s, arguments)
	if err != nil {
		return nil, err
	}
	return startTask(c, s, task{name: "live-migration", state: migrating, from: []string{active, paused}, to: to, move: &api.Migrate{}})
}

// coldMigration is the name of an action. After it a server waits for a confirmation, as after a resize.
const coldMigration = "migrate"

func migrateCold(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := destinationOf(c, s, arguments)
	if err != nil {
		return nil, err
	}
	return startTask(c, s, task{name: coldMigration, state: resizing, from: idle, to: to, move: &api.Migrate{Cold: true}})
}

// evacuation is the name of an action.
const evacuation = "evacuate"

func evacuate(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	if !s.silent {
		return nil, cloud.Bad("Compute service of %s is still in use. Migrate the server instead.", s.vm.Host)
	}
	to, err := destinationOf(c, s, arguments)
	if err != nil {
		return nil, err
	}
	c.Status = http.StatusOK
	t := task{name: evacuation, state: rebuilding, from: []string{unknown, failed}, to: to, work: func(c *cloud.Call, s *instance) error { return promote(c, s, to) }}
	if _, err = startTask(c, s, t); err != nil || c.Minor >= 14 {
		return nil, err
	}
	return cloud.Object{"adminPass": ""}, nil
}

// promote gives all disks of a server to another host, notes what is lost, and starts it if it ran.
func promote(c *cloud.Call, s *instance, host string) error {
	to, err := c.HostNamed(host)
	if err != nil {
		return err
	}
	r, err := c.Service.Promote(c.Ctx, s.vm.Disks[0].Volume, api.Promote{To: cloud.PlaceOf(to)})
	if err != nil {
		return err
	}
	if s.Actions[0].Note = strings.Join(seq.Map(append([]api.PromoteReport{r}, r.Others...), lossOf), "; "); !runs(s.vm) {
		return nil
	}
	return startMachine(c, s)
}

func lossOf(r api.PromoteReport) string {
	loss := fmt.Sprintf("%s lost %s", r.Volume, plural.Count(r.Epochs, "epoch"))
	if r.Bytes != nil {
		loss += fmt.Sprintf(", %d bytes", *r.Bytes)
	}
	if r.Seconds != nil {
		loss += fmt.Sprintf(", %.1f s", *r.Seconds)
	}
	if r.Unknown != "" {
		loss += " (unknown: " + r.Unknown + ")"
	}
	return loss
}

type migrationBody struct {
	ID        int64   `json:"id"`
	UUID      *string `json:"uuid,omitempty"`
	Server    string  `json:"instance_uuid"`
	Type      *string `json:"migration_type,omitempty"`
	Status    string  `json:"status"`
	From      string  `json:"source_compute"`
	FromNode  string  `json:"source_node"`
	To        string  `json:"dest_compute"`
	ToNode    string  `json:"dest_node"`
	ToHost    string  `json:"dest_host"`
	OldFlavor *int    `json:"old_instance_type_id"`
	NewFlavor *int    `json:"new_instance_type_id"`
	Created   string  `json:"created_at"`
	Updated   string  `json:"updated_at"`
}

// listMigrations shows the moves among the actions that servers remember.
func listMigrations(c *cloud.Call) (any, error) {
	changed, err := changedFilter(c)
	if err != nil {
		return nil, err
	}
	asks := func(name string, values ...string) bool {
		return cloud.Unset(c.Query[name]) || slices.ContainsFunc(c.Query[name], func(text string) bool { return slices.Contains(values, text) })
	}
	var list []migrationBody
	kinds := map[string]string{"live-migration": "live-migration", evacuation: "evacuation"}
	for _, s := range serverTable.All(c) {
		for _, a := range seq.Where(s.Actions, func(a action) bool {
			return a.To != "" && changed(cmp.Or(a.End, a.Start)) && asks("host", a.From, a.To) && asks("migration_type", cmp.Or(kinds[a.Name], "migration"))
		}) {
			status := map[bool]string{true: "completed", false: "error"}[a.Error == ""]
			if a.End.IsZero() {
				status = "running"
			}
			list = append(list, migrationBody{
				cloud.NumberOf(a.Request), cloud.Since(c, 59, cloud.DerivedID(a.Request)), s.ID, cloud.Since(c, 23, cmp.Or(kinds[a.Name], "migration")), status,
				a.From, a.From, a.To, a.To, a.To, nil, nil, cloud.Micro(a.Start), cloud.Micro(cmp.Or(a.End, a.Start)),
			})
		}
	}
	return cloud.Searched(c, "migrations", list, append(byChange, "host", "migration_type")...)
}
