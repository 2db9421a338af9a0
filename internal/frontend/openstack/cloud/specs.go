package cloud

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/seq"
)

// The extra specs of flavors and volume types name a placement.
const (
	specReplicas = "scstore:replicas" // sites, with commas
	specMode     = "scstore:mode"
)

// PlacementOf returns the placement that extra specs name; it has no sites if they name none.
func PlacementOf(specs map[string]string) api.Placement {
	return api.Placement{Sites: strings.FieldsFunc(specs[specReplicas], func(r rune) bool { return r == ',' || r == ' ' }), Mode: specs[specMode]}
}

// ApplySpecs gives a new volume the placement of extra specs.
func (c *Call) ApplySpecs(volume string, specs map[string]string) (err error) {
	if p := PlacementOf(specs); len(p.Sites) > 0 {
		_, err = c.Service.SetPlacement(c.Ctx, volume, p)
	}
	return err
}

// CheckSpecs refuses extra specs that would have no effect (I2). Those without a prefix are only notes.
func (c *Call) CheckSpecs(specs map[string]string) error {
	hosts, err := c.AllHosts()
	for key := range specs {
		if strings.Contains(key, ":") && key != specReplicas && key != specMode {
			return Bad("scstore does not support the extra spec %.60q. It has %s and %s.", key, specReplicas, specMode)
		}
	}
	p := PlacementOf(specs)
	if site, unknown := seq.Find(p.Sites, func(site string) bool { return !slices.Contains(Zones(hosts), site) }); unknown {
		return cmp.Or(err, Bad("There is no zone %.60q.", site))
	} else if !slices.Contains([]string{"", "async", "sync", "lazy"}, p.Mode) {
		return Bad("%s is async, sync or lazy.", specMode)
	}
	return nil
}

// Specs adds the routes for extra specs. removed is the status after the removal of one.
func (r Router) Specs(path string, edit Editor, removed int) {
	add := func(c *Call, items map[string]string) error {
		_, err := edit(c, func(h *Head) error {
			h.Metadata = h.Items()
			maps.Copy(h.Metadata, items)
			return c.CheckSpecs(items)
		})
		return err
	}
	item := func(c *Call, h *Head) error {
		if _, found := h.Metadata[c.Request.PathValue("key")]; !found {
			return Missing("Extra spec", c.Request.PathValue("key"))
		}
		return nil
	}
	r.Get(path, func(c *Call) (any, error) {
		h, err := edit(c, nil)
		return Object{"extra_specs": h.Items()}, err
	})
	r.Get(path+"/{key}", func(c *Call) (any, error) {
		h, err := edit(c, nil)
		if err != nil {
			return nil, err
		}
		return Object{c.Request.PathValue("key"): h.Metadata[c.Request.PathValue("key")]}, item(c, &h)
	})
	r.Admin("POST "+path, http.StatusOK, func(c *Call) (any, error) {
		var items map[string]string
		if err := c.Read("extra_specs", &items); err != nil {
			return nil, err
		}
		return Object{"extra_specs": items}, add(c, items)
	})
	r.Admin("PUT "+path+"/{key}", http.StatusOK, func(c *Call) (any, error) {
		var items map[string]string
		if err := c.ReadInto(&items); err != nil {
			return nil, err
		}
		return items, add(c, items)
	})
	r.Admin("DELETE "+path+"/{key}", removed, func(c *Call) (any, error) {
		return Nothing(edit(c, func(h *Head) error {
			defer delete(h.Metadata, c.Request.PathValue("key"))
			return item(c, h)
		}))
	})
}
