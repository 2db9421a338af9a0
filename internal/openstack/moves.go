package openstack

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/job"
)

// moveRequest has the arguments of the three moves. Disks always move with their machine, so what clients say
// about shared storage is true either way.
type moveRequest struct {
	Host     string `json:"host"`
	Block    any    `json:"block_migration"`
	Shared   any    `json:"onSharedStorage"`
	Commit   any    `json:"disk_over_commit"`
	Force    flag   `json:"force"` // the rules hold all the same
	Password string `json:"adminPass"`
}

// destination returns the host to which a request moves a server. Its host may be a zone, too. Without one, the server
// stays in the zone that it was created with.
func (c *call) destination(s *instance, arguments json.RawMessage) (string, error) {
	var req moveRequest
	err := decode(arguments, &req)
	hosts, unread := c.allHosts()
	if err = cmp.Or(err, unread); err != nil {
		return "", err
	}
	zone, host := "", req.Host
	if host == "" {
		zone = s.Zone
	} else if _, unknown := c.hostNamed(host); unknown != nil && slices.Contains(zones(hosts), host) {
		zone, host = host, ""
	}
	to, err := c.target(zone, host)
	if err != nil {
		return "", err
	}
	to, err = c.bestHost(s, api.PlaceVM{To: to, Lost: s.silent})
	return path.Base(to), err
}

func (c *call) move(s *instance, host string, req api.Migrate) (*api.Migration, error) {
	to, err := c.hostNamed(host)
	if err != nil {
		return nil, err
	}
	if req.To = placeOf(to); req.Cold {
		req.GraceMs = max(1, c.patience(s).Milliseconds())
	}
	m, err := c.Service.MigrateVM(c.ctx, s.Machine, req, job.Of(c.ctx).Progress)
	if err != nil {
		return nil, err
	}
	return &m, nil
}

// moveNote describes a move for its action; it is empty for nil.
func moveNote(m *api.Migration) string {
	if m == nil {
		return ""
	}
	return fmt.Sprintf("moved from %s to %s in %.1f s, with a pause of %.0f ms", m.From, m.To, m.TotalMs/1000, m.PauseMs)
}

func migrateLive(c *call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	return c.start(s, task{name: "live-migration", state: migrating, from: []string{active, paused}, to: to, move: &api.Migrate{}})
}

// coldMigration is the name of an action. After it a server waits for a confirmation, as after a resize.
const coldMigration = "migrate"

func migrateCold(c *call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	return c.start(s, task{name: coldMigration, state: resizing, from: idle, to: to, move: &api.Migrate{Cold: true}})
}

// evacuation is the name of an action.
const evacuation = "evacuate"

func evacuate(c *call, s *instance, arguments json.RawMessage) (any, error) {
	if !s.silent {
		return nil, bad("Compute service of %s is still in use. Migrate the server instead.", s.vm.Host)
	}
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	c.status = http.StatusOK
	t := task{name: evacuation, state: rebuilding, from: []string{unknown, failed}, to: to, work: func(c *call, s *instance) error { return c.promote(s, to) }}
	if _, err = c.start(s, t); err != nil || c.minor >= 14 {
		return nil, err
	}
	return object{"adminPass": ""}, nil
}

// promote gives all disks of a server to another host, notes what is lost, and starts it if it ran.
func (c *call) promote(s *instance, host string) error {
	to, err := c.hostNamed(host)
	if err != nil {
		return err
	}
	r, err := c.Service.Promote(c.ctx, s.vm.Disks[0].Volume, api.Promote{To: placeOf(to)})
	if err != nil {
		return err
	}
	if s.Actions[0].Note = strings.Join(convert(append([]api.PromoteReport{r}, r.Others...), lossOf), "; "); !runs(s.vm) {
		return nil
	}
	return c.startMachine(s)
}

func lossOf(r api.PromoteReport) string {
	loss := fmt.Sprintf("%s lost %d epochs", r.Volume, r.Epochs)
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
func listMigrations(c *call) (any, error) {
	changed, err := c.changedFilter()
	if err != nil {
		return nil, err
	}
	var list []migrationBody
	kinds := map[string]string{"live-migration": "live-migration", evacuation: "evacuation"}
	for _, s := range c.servers.all() {
		for _, a := range where(s.Actions, func(a action) bool {
			return a.To != "" && changed(cmp.Or(a.End, a.Start)) && slices.Contains([]string{"", a.From, a.To}, c.query.Get("host"))
		}) {
			status := map[bool]string{true: "completed", false: "error"}[a.Error == ""]
			if a.End.IsZero() {
				status = "running"
			}
			list = append(list, migrationBody{
				numberOf(a.Request), since(c, 59, derivedID(a.Request)), s.ID, since(c, 23, cmp.Or(kinds[a.Name], "migration")), status,
				a.From, a.From, a.To, a.To, a.To, nil, nil, micro(a.Start), micro(cmp.Or(a.End, a.Start)),
			})
		}
	}
	return searched(c, "migrations", list, append(byChange, "host")...)
}
