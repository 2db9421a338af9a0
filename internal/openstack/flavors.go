package openstack

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/vmm"
)

// flavor is the record of a size for servers. Its metadata are its extra specs.
type flavor struct {
	head
	CPUs      int
	MemoryMiB int64
	DiskGiB   int64 // 0: as large as the image
	Removed   bool  `json:",omitempty"` // it is one of builtIn
}

// builtIn are the flavors that OpenStack has always begun with.
var builtIn = []flavor{
	{head{ID: "1", Name: "m1.tiny"}, 1, 512, 1, false}, {head{ID: "2", Name: "m1.small"}, 1, 2048, 20, false}, {head{ID: "3", Name: "m1.medium"}, 2, 4096, 40, false},
	{head{ID: "4", Name: "m1.large"}, 4, 8192, 80, false}, {head{ID: "5", Name: "m1.xlarge"}, 8, 16384, 160, false},
}

// custom is the id, and the name, of a size that no flavor has.
const custom = "custom-%dcpu-%dmib"

// fitting returns f if a machine has its size, and else a flavor of that size.
func (f flavor) fitting(vm *api.VM) flavor {
	if f.CPUs == vm.CPUs && f.MemoryMiB*mib == vm.MemoryBytes {
		return f
	}
	id := fmt.Sprintf(custom, vm.CPUs, vm.MemoryBytes/mib)
	return flavor{head: head{ID: id, Name: id}, CPUs: vm.CPUs, MemoryMiB: vm.MemoryBytes / mib}
}

func (c *cloud) allFlavors() []flavor {
	list := slices.Clone(c.flavors.all())
	for _, f := range builtIn {
		if !slices.ContainsFunc(list, func(other flavor) bool { return other.ID == f.ID }) {
			list = append(list, f)
		}
	}
	slices.SortFunc(list, func(a, b flavor) int { return cmp.Compare(a.ID, b.ID) })
	return where(list, func(f flavor) bool { return !f.Removed })
}

func getFlavor(c *call, id string) (flavor, error) {
	f, found := find(c.allFlavors(), func(f flavor) bool { return f.ID == id })
	if !found {
		return f, missing("Flavor", id)
	}
	return f, nil
}

// shownFlavor also finds a custom one, with which no server can be made.
func shownFlavor(c *call, id string) (flavor, error) {
	f := flavor{head: head{ID: id, Name: id}}
	if _, err := fmt.Sscanf(id, custom, &f.CPUs, &f.MemoryMiB); err == nil {
		return f, nil
	}
	return getFlavor(c, id)
}

func flavorRoutes(r router) {
	r.get("/flavors", listFlavors)
	r.get("/flavors/detail", listFlavors)
	r.get("/flavors/{id}", func(c *call) (any, error) {
		f, err := shownFlavor(c, c.id())
		return object{"flavor": c.describeFlavor(f)}, err
	})
	r.admin("POST /flavors", http.StatusOK, createFlavor)
	r.admin("PUT /flavors/{id}", http.StatusOK, updateFlavor)
	r.admin("DELETE /flavors/{id}", http.StatusAccepted, deleteFlavor)
	r.specs("/flavors/{id}/os-extra_specs", editorOf(func(c *call) *table[flavor] { return c.flavors }, shownFlavor), http.StatusOK)
}

type flavorBody struct {
	ID          string   `json:"id"`
	Name        string   `json:"name"`
	Links       []link   `json:"links"`
	Description **string `json:"description,omitempty"`
	*flavorDetail
}

type flavorDetail struct {
	CPUs      int     `json:"vcpus"`
	Memory    int64   `json:"ram"`
	Disk      int64   `json:"disk"`
	Swap      string  `json:"swap"`
	Ephemeral int     `json:"OS-FLV-EXT-DATA:ephemeral"`
	Disabled  bool    `json:"OS-FLV-DISABLED:disabled"`
	Public    bool    `json:"os-flavor-access:is_public"`
	Factor    float64 `json:"rxtx_factor"`

	Specs *map[string]string `json:"extra_specs,omitempty"`
}

func (c *call) describeFlavor(f flavor) flavorBody {
	body := flavorBody{ID: f.ID, Name: f.Name, Links: c.links("/compute/v2.1/flavors/" + escaped(f.ID)), Description: since(c, 55, orNull(f.Description))}
	body.flavorDetail = &flavorDetail{CPUs: f.CPUs, Memory: f.MemoryMiB, Disk: f.DiskGiB, Public: true, Factor: 1, Specs: since(c, 61, f.metadata())}
	return body
}

func listFlavors(c *call) (any, error) {
	memory, err := c.bound("minRam", 0)
	disk, wrong := c.bound("minDisk", 0)
	if err = cmp.Or(err, wrong); err != nil {
		return nil, err
	}
	private := isFalse(c.query.Get("is_public"))
	list := where(c.allFlavors(), func(f flavor) bool { return f.MemoryMiB >= memory && f.DiskGiB >= disk && !private })
	return brief(c, "flavors", convert(list, c.describeFlavor), []string{"minRam", "minDisk", "is_public"}, "id", "name", "links", "description")
}

var flavorID = regexp.MustCompile(`^[\w-][\w. -]{0,127}$`)

func createFlavor(c *call) (any, error) {
	req := struct {
		ID          any    `json:"id"` // a text or a number
		Name        string `json:"name"`
		Description string `json:"description"`
		CPUs        number `json:"vcpus"`
		Memory      number `json:"ram"`
		Disk        number `json:"disk"`
		Public      flag   `json:"os-flavor-access:is_public"`
		Factor      any    `json:"rxtx_factor"`
	}{Public: true}
	if err := c.read("flavor", &req); err != nil {
		return nil, err
	}
	f := flavor{head: c.newHead(req.Name), CPUs: int(req.CPUs), MemoryMiB: int64(req.Memory), DiskGiB: int64(req.Disk)}
	if f.Project, f.Description = "", req.Description; req.ID != nil && req.ID != "" {
		f.ID = fmt.Sprint(req.ID)
	}
	err := checkText("name", f.Name, true)
	if err == nil {
		err = vmm.CheckSize(uint32(max(0, f.CPUs)), f.MemoryMiB*mib, 1)
	}
	switch {
	case err != nil:
		return nil, err
	case f.DiskGiB < 0, !flavorID.MatchString(f.ID), strings.HasPrefix(f.ID, "custom-"), f.ID == "detail":
		return nil, bad("A flavor has a disk from 0 on, and an id of letters, digits, dots and dashes.")
	case !bool(req.Public), !slices.Contains([]string{"<nil>", "0", "1", "1.0"}, fmt.Sprint(req.Factor)):
		return nil, bad("The flavors of scstore are public, and have no rxtx_factor.")
	case slices.ContainsFunc(c.allFlavors(), func(other flavor) bool { return other.ID == f.ID || other.Name == f.Name }):
		return nil, conflict("A flavor with that name or id already exists.")
	}
	f, err = c.flavors.update(c, f, func(stored *flavor) error { *stored = f; return nil })
	return object{"flavor": c.describeFlavor(f)}, err
}

func updateFlavor(c *call) (any, error) {
	var req struct {
		Description string `json:"description"`
	}
	f, err := getFlavor(c, c.id())
	err = cmp.Or(c.needs(55), err)
	if err == nil {
		err = c.read("flavor", &req)
	}
	if err == nil {
		f, err = c.flavors.update(c, f, func(f *flavor) error { f.Description = req.Description; return nil })
	}
	return object{"flavor": c.describeFlavor(f)}, err
}

func deleteFlavor(c *call) (any, error) {
	f, err := getFlavor(c, c.id())
	if err != nil {
		return nil, err
	} else if slices.ContainsFunc(builtIn, func(other flavor) bool { return other.ID == f.ID }) {
		return nothing(c.flavors.update(c, f, func(f *flavor) error { f.Removed = true; return nil }))
	}
	return nil, c.flavors.remove(c, f.ID)
}
