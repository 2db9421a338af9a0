package openstack

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
)

// The extra specs of flavors and volume types name a placement.
const (
	specReplicas = "scstore:replicas" // sites, with commas
	specMode     = "scstore:mode"
)

// placementOf returns the placement that extra specs name; it has no sites if they name none.
func placementOf(specs map[string]string) api.Placement {
	return api.Placement{Sites: strings.FieldsFunc(specs[specReplicas], func(r rune) bool { return r == ',' || r == ' ' }), Mode: specs[specMode]}
}

// place gives a new volume the placement of extra specs.
func (c *call) place(volume string, specs map[string]string) (err error) {
	if p := placementOf(specs); len(p.Sites) > 0 {
		_, err = c.Service.SetPlacement(c.ctx, volume, p)
	}
	return err
}

// checkSpecs refuses extra specs that would have no effect (I2). Those without a prefix are only notes.
func (c *call) checkSpecs(specs map[string]string) error {
	hosts, err := c.allHosts()
	for key := range specs {
		if strings.Contains(key, ":") && key != specReplicas && key != specMode {
			return bad("scstore does not support the extra spec %.60q. It has %s and %s.", key, specReplicas, specMode)
		}
	}
	p := placementOf(specs)
	if site, unknown := find(p.Sites, func(site string) bool { return !slices.Contains(zones(hosts), site) }); unknown {
		return cmp.Or(err, bad("There is no zone %.60q.", site))
	} else if !slices.Contains([]string{"", "async", "sync", "lazy"}, p.Mode) {
		return bad("%s is async, sync or lazy.", specMode)
	}
	return nil
}

// specs adds the routes for extra specs. removed is the status after the removal of one.
func (r router) specs(path string, edit editor, removed int) {
	add := func(c *call, items map[string]string) error {
		_, err := edit(c, func(h *head) error {
			h.Metadata = h.metadata()
			maps.Copy(h.Metadata, items)
			return c.checkSpecs(items)
		})
		return err
	}
	item := func(c *call, h *head) error {
		if _, found := h.Metadata[c.r.PathValue("key")]; !found {
			return missing("Extra spec", c.r.PathValue("key"))
		}
		return nil
	}
	r.get(path, func(c *call) (any, error) {
		h, err := edit(c, nil)
		return object{"extra_specs": h.metadata()}, err
	})
	r.get(path+"/{key}", func(c *call) (any, error) {
		h, err := edit(c, nil)
		if err != nil {
			return nil, err
		}
		return object{c.r.PathValue("key"): h.Metadata[c.r.PathValue("key")]}, item(c, &h)
	})
	r.admin("POST "+path, http.StatusOK, func(c *call) (any, error) {
		var items map[string]string
		if err := c.read("extra_specs", &items); err != nil {
			return nil, err
		}
		return object{"extra_specs": items}, add(c, items)
	})
	r.admin("PUT "+path+"/{key}", http.StatusOK, func(c *call) (any, error) {
		var items map[string]string
		if err := c.readInto(&items); err != nil {
			return nil, err
		}
		return items, add(c, items)
	})
	r.admin("DELETE "+path+"/{key}", removed, func(c *call) (any, error) {
		return nothing(edit(c, func(h *head) error {
			defer delete(h.Metadata, c.r.PathValue("key"))
			return item(c, h)
		}))
	})
}
