package openstack

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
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

// destination returns the host to which a request moves a server. Its host may be a zone, too.
func (c *call) destination(s *instance, arguments json.RawMessage) (string, error) {
	var req moveRequest
	err := decode(arguments, &req)
	hosts, unread := c.allHosts()
	if err = cmp.Or(err, unread); err != nil {
		return "", err
	}
	site, _ := find(zones(hosts), func(site string) bool { return site == req.Host })
	if _, unknown := c.hostNamed(req.Host); unknown == nil {
		site = ""
	} else if site == "" && req.Host != "" {
		return "", unknown
	} else {
		req.Host = ""
	}
	to, err := c.choose(s, site, req.Host, c.copyOf(s))
	return to.Name, err
}

// copyOf returns a place that has a copy of a server's first disk, and answers; empty if there is none.
func (c *call) copyOf(s *instance) string {
	volumes, _ := c.allVolumes() // it is only a preference
	hosts, _ := c.allHosts()
	v, _ := find(volumes, func(v api.Volume) bool { return v.ID == s.vm.Disks[0].ID })
	for _, k := range cmp.Or(v.Where, &api.Where{}).Copies {
		if h, found := find(hosts, func(h api.Peer) bool { return h.Name == k.Host && h.Figures != nil && !k.Owner }); found {
			return placeOf(h)
		}
	}
	return ""
}

func (c *call) move(s *instance, host string, req api.Migrate) error {
	to, err := c.hostNamed(host)
	if err != nil {
		return err
	}
	if req.To = placeOf(to); req.Cold {
		req.GraceMs = max(1, c.patience(s).Milliseconds())
	}
	m, err := c.Service.MigrateVM(c.ctx, s.Machine, req, func(int64, int64) {})
	if err == nil {
		s.Actions[0].Note = fmt.Sprintf("moved from %s to %s in %.1f s, with a pause of %.0f ms", m.From, m.To, m.TotalMs/1000, m.PauseMs)
	}
	return err
}

func migrateLive(c *call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	return c.start(s, task{name: "live-migration", state: migrating, from: []string{active}, to: to, work: func(c *call, s *instance) error { return c.move(s, to, api.Migrate{}) }})
}

// migrateCold waits for a confirmation, like a resize.
func migrateCold(c *call, s *instance, arguments json.RawMessage) (any, error) {
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	return c.start(s, task{name: "migrate", state: resizing, from: idle, to: to, work: func(c *call, s *instance) error {
		if err := c.move(s, to, api.Migrate{Cold: true}); err != nil {
			return err
		}
		return c.save(s, func(r *server) { r.Before = new(r.Flavor) })
	}})
}

func evacuate(c *call, s *instance, arguments json.RawMessage) (any, error) {
	if !s.silent {
		return nil, bad("Compute service of %s is still in use. Migrate the server instead.", s.vm.Host)
	}
	to, err := c.destination(s, arguments)
	if err != nil {
		return nil, err
	}
	if s.Task != "" { // the lost host may have had one
		if s, err = c.endLostTask(s); err != nil {
			return nil, err
		}
	}
	c.status = http.StatusOK
	t := task{name: "evacuate", state: rebuilding, from: []string{unknown, failed}, fatal: true, to: to, work: func(c *call, s *instance) error { return c.promote(s, to) }}
	if _, err = c.start(s, t); err != nil || c.minor >= 14 {
		return nil, err
	}
	return object{"adminPass": ""}, nil
}

func (c *call) endLostTask(s *instance) (*instance, error) {
	if h, _ := c.hostNamed(s.TaskHost); h.Figures != nil {
		return s, nil
	}
	ended := *s
	var err error
	ended.server, err = c.servers.update(c, s.server, func(r *server) error {
		if r.Task != "" {
			r.end(r.Actions[0], fmt.Errorf("host %s: %w", r.TaskHost, scstore.ErrUnreachable), false)
		}
		return nil
	})
	return &ended, err
}

// promote gives a server's disks to another host, notes what is lost, and starts it if it ran.
func (c *call) promote(s *instance, host string) error {
	to, err := c.hostNamed(host)
	var losses []string
	for _, d := range s.vm.Disks { // nothing happens unless all can
		if err == nil && d.Volume != "" {
			err = c.promoteDisk(d.Volume, api.Promote{To: placeOf(to), DryRun: true}, new([]string))
		}
	}
	for _, d := range s.vm.Disks {
		if err == nil && d.Volume != "" {
			err = c.promoteDisk(d.Volume, api.Promote{To: placeOf(to)}, &losses)
		}
	}
	if s.Actions[0].Note = strings.Join(losses, "; "); err != nil || !runs(s.vm) {
		return err
	}
	return c.startMachine(s)
}

func (c *call) promoteDisk(name string, req api.Promote, losses *[]string) error {
	if v, err := c.Service.Get(c.ctx, api.KindVolume, name); err != nil || (stored{real: v}).place() == req.To {
		return err
	}
	r, err := c.Service.Promote(c.ctx, name, req)
	if err != nil {
		return err
	}
	loss := fmt.Sprintf("%s lost %d epochs", name, r.Epochs)
	if r.Bytes != nil {
		loss += fmt.Sprintf(", %d bytes", *r.Bytes)
	}
	if r.Seconds != nil {
		loss += fmt.Sprintf(", %.1f s", *r.Seconds)
	}
	if r.Unknown != "" {
		loss += " (unknown: " + r.Unknown + ")"
	}
	*losses = append(*losses, loss)
	return nil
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
	kinds := map[string]string{"live-migration": "live-migration", "evacuate": "evacuation"}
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
