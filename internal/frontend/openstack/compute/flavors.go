package compute

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
	"scstore/vmm"
)

// flavor is the record of a size for servers. Its metadata are its extra specs.
type flavor struct {
	cloud.Head
	CPUs      int
	MemoryMiB int64
	DiskGiB   int64 // 0: as large as the image
	Removed   bool  `json:",omitempty"` // it is one of builtIn
}

// flavorTable has the records.
var flavorTable = &cloud.Table[flavor]{Kind: "Flavor"}

// builtIn are the flavors that OpenStack has always begun with.
var builtIn = []flavor{
	{cloud.Head{ID: "1", Name: "m1.tiny"}, 1, 512, 1, false}, {cloud.Head{ID: "2", Name: "m1.small"}, 1, 2048, 20, false}, {cloud.Head{ID: "3", Name: "m1.medium"}, 2, 4096, 40, false},
	{cloud.Head{ID: "4", Name: "m1.large"}, 4, 8192, 80, false}, {cloud.Head{ID: "5", Name: "m1.xlarge"}, 8, 16384, 160, false},
}

// custom is the id, and the name, of a size that no flavor has.
const custom = "custom-%dcpu-%dmib"

// fitting returns f if a VM has its size, and else a flavor of that size.
func (f flavor) fitting(vm *api.VM) flavor {
	if f.CPUs == vm.CPUs && f.MemoryMiB*cloud.MiB == vm.MemoryBytes {
		return f
	}
	id := fmt.Sprintf(custom, vm.CPUs, vm.MemoryBytes/cloud.MiB)
	return flavor{ID: id, Name: id, CPUs: vm.CPUs, MemoryMiB: vm.MemoryBytes / cloud.MiB}
}

func allFlavors(c *cloud.Call) []flavor {
	list := slices.Clone(flavorTable.All(c))
	for _, f := range builtIn {
		if !slices.ContainsFunc(list, func(other flavor) bool { return other.ID == f.ID }) {
			list = append(list, f)
		}
	}
	slices.SortFunc(list, func(a, b flavor) int { return cmp.Compare(a.ID, b.ID) })
	return seq.Where(list, func(f flavor) bool { return !f.Removed })
}

func getFlavor(c *cloud.Call, id string) (flavor, error) {
	f, found := seq.Find(allFlavors(c), func(f flavor) bool { return f.ID == id })
	if !found {
		return f, cloud.Missing("Flavor", id)
	}
	return f, nil
}

// shownFlavor also finds a custom one, with which no server can be made.
func shownFlavor(c *cloud.Call, id string) (flavor, error) {
	f := flavor{ID: id, Name: id}
	if _, err := fmt.Sscanf(id, custom, &f.CPUs, &f.MemoryMiB); err == nil {
		return f, nil
	}
	return getFlavor(c, id)
}

func flavorRoutes(r cloud.Router) {
	r.Get("/flavors", listFlavors)
	r.Get("/flavors/detail", listFlavors)
	r.Get("/flavors/{id}", func(c *cloud.Call) (any, error) {
		f, err := shownFlavor(c, c.ID())
		return cloud.Object{"flavor": describeFlavor(c, f)}, err
	})
	r.Admin("POST /flavors", http.StatusOK, createFlavor)
	r.Admin("PUT /flavors/{id}", http.StatusOK, updateFlavor)
	r.Admin("DELETE /flavors/{id}", http.StatusAccepted, deleteFlavor)
	r.Specs("/flavors/{id}/os-extra_specs", cloud.EditorOf(flavorTable, shownFlavor), http.StatusOK)
}

type flavorBody struct {
	ID          string       `json:"id"`
	Name        string       `json:"name"`
	Links       []cloud.Link `json:"links"`
	Description **string     `json:"description,omitempty"`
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

func describeFlavor(c *cloud.Call, f flavor) flavorBody {
	body := flavorBody{ID: f.ID, Name: f.Name, Links: c.Links("/compute/v2.1/flavors/" + cloud.Escape(f.ID)),
		Description: cloud.Since(c, 55, cloud.OrNull(f.Description)),
		flavorDetail: &flavorDetail{CPUs: f.CPUs, Memory: f.MemoryMiB, Disk: f.DiskGiB, Public: true, Factor: 1,
			Specs: cloud.Since(c, 61, f.Items())}}
	return body
}

func listFlavors(c *cloud.Call) (any, error) {
	memory, err := c.Bound("minRam", 0)
	disk, wrong := c.Bound("minDisk", 0)
	public, neither := c.Truth("is_public", true)
	if err = cmp.Or(err, wrong, neither); err != nil {
		return nil, err
	}
	private := !public && c.IsAdmin() // Nova shows others all that they may use, whatever they ask for
	list := seq.Where(allFlavors(c), func(f flavor) bool { return f.MemoryMiB >= memory && f.DiskGiB >= disk && !private })
	return cloud.Brief(c, "flavors", seq.Map(list, cloud.Bind(c, describeFlavor)), []string{"minRam", "minDisk", "is_public"}, "id", "name", "links", "description")
}

var flavorID = regexp.MustCompile(`^[\w-][\w. -]{0,127}$`)

func createFlavor(c *cloud.Call) (any, error) {
	req := struct {
		ID          any          `json:"id"` // a text or a number
		Name        string       `json:"name"`
		Description string       `json:"description"`
		CPUs        cloud.Number `json:"vcpus"`
		Memory      cloud.Number `json:"ram"`
		Disk        cloud.Number `json:"disk"`
		Public      cloud.Flag   `json:"os-flavor-access:is_public"`
		Factor      any          `json:"rxtx_factor"`
	}{Public: true}
	if err := c.Read("flavor", &req); err != nil {
		return nil, err
	}
	f := flavor{Head: c.NewHead(req.Name), CPUs: int(req.CPUs), MemoryMiB: int64(req.Memory), DiskGiB: int64(req.Disk)}
	if f.Project, f.Description = "", req.Description; req.ID != nil && req.ID != "" {
		f.ID = fmt.Sprint(req.ID)
	}
	err := cloud.CheckText("name", f.Name, true)
	if err == nil {
		err = vmm.CheckSize(uint32(max(0, f.CPUs)), f.MemoryMiB*cloud.MiB, 1)
	}
	switch {
	case err != nil:
		return nil, err
	case f.DiskGiB < 0, !flavorID.MatchString(f.ID), strings.HasPrefix(f.ID, "custom-"), f.ID == "detail":
		return nil, cloud.Bad("A flavor has a disk from 0 on, and an id of letters, digits, dots and dashes.")
	case !bool(req.Public), !slices.Contains([]string{"<nil>", "0", "1", "1.0"}, fmt.Sprint(req.Factor)):
		return nil, cloud.Bad("The flavors of scstore are public, and have no rxtx_factor.")
	case slices.ContainsFunc(allFlavors(c), func(other flavor) bool { return other.ID == f.ID || other.Name == f.Name }):
		return nil, cloud.Conflict("A flavor with that name or id already exists.")
	}
	f, err = flavorTable.Update(c, f, func(stored *flavor) error { *stored = f; return nil })
	return cloud.Object{"flavor": describeFlavor(c, f)}, err
}

func updateFlavor(c *cloud.Call) (any, error) {
	var req struct {
		Description string `json:"description"`
	}
	f, err := getFlavor(c, c.ID())
	err = cmp.Or(c.Needs(55), err)
	if err == nil {
		err = c.Read("flavor", &req)
	}
	if err == nil {
		f, err = flavorTable.Update(c, f, func(f *flavor) error { f.Description = req.Description; return nil })
	}
	return cloud.Object{"flavor": describeFlavor(c, f)}, err
}

func deleteFlavor(c *cloud.Call) (any, error) {
	f, err := getFlavor(c, c.ID())
	if err != nil {
		return nil, err
	} else if slices.ContainsFunc(builtIn, func(other flavor) bool { return other.ID == f.ID }) {
		return cloud.Nothing(flavorTable.Update(c, f, func(f *flavor) error { f.Removed = true; return nil }))
	}
	return nil, flavorTable.Remove(c, f.ID)
}
