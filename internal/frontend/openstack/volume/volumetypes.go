package volume

import (
	"maps"
	"net/http"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// volumeType is the record of a name for a placement. Its metadata are its extra specs.
type volumeType struct{ cloud.Head }

// volumeTypeTable has the records.
var volumeTypeTable = &cloud.Table[volumeType]{Kind: "Volume type"}

var defaultType = volumeType{cloud.Head{ID: cloud.DerivedID("default type"), Name: "__DEFAULT__", Description: "Default Volume Type"}}

func typeRoutes(r cloud.Router) {
	r.Get("/types", func(c *cloud.Call) (any, error) {
		return cloud.Searched(c, "volume_types", seq.Map(allTypes(c), describeType))
	})
	r.Get("/types/{id}", func(c *cloud.Call) (any, error) {
		t, err := GetType(c, c.ID())
		return cloud.Object{"volume_type": describeType(t)}, err
	})
	r.Admin("POST /types", http.StatusOK, func(c *cloud.Call) (any, error) {
		t := volumeType{c.NewHead("")}
		t.Project = ""
		return changeType(c, t)
	})
	r.Admin("PUT /types/{id}", http.StatusOK, func(c *cloud.Call) (any, error) {
		t, err := GetType(c, c.ID())
		if err != nil {
			return nil, err
		}
		return changeType(c, t)
	})
	r.Get("/types/{id}/encryption", cloud.Fixed(cloud.Object{}))
	r.Admin("GET /qos-specs", http.StatusOK, cloud.Fixed(cloud.Object{"qos_specs": []cloud.Object{}}))
	r.Admin("DELETE /types/{id}", http.StatusAccepted, deleteType)
	r.Specs("/types/{id}/extra_specs", cloud.EditorOf(volumeTypeTable, GetType), http.StatusAccepted)
}

func allTypes(c *cloud.Call) []volumeType {
	list := volumeTypeTable.All(c)
	if !slices.ContainsFunc(list, func(t volumeType) bool { return t.ID == defaultType.ID }) {
		return append(slices.Clip(list), defaultType)
	}
	return list
}

// GetType also finds a type by its name.
func GetType(c *cloud.Call, id string) (volumeType, error) {
	t, found := seq.Find(allTypes(c), func(t volumeType) bool {
		return t.ID == id || t.Name == id || id == "default" && t.ID == defaultType.ID
	})
	if !found {
		return t, cloud.Missing("Volume type", id)
	}
	return t, nil
}

type typeBody struct {
	ID          string            `json:"id"`
	Name        string            `json:"name"`
	Description *string           `json:"description"`
	Public      bool              `json:"is_public"`
	Access      bool              `json:"os-volume-type-access:is_public"`
	Specs       map[string]string `json:"extra_specs"`
}

func describeType(t volumeType) typeBody {
	return typeBody{t.ID, t.Name, cloud.OrNull(t.Description), true, true, t.Items()}
}

func changeType(c *cloud.Call, t volumeType) (any, error) {
	req := typeBody{Name: t.Name, Description: &t.Description, Public: true, Access: true}
	err := c.Read("volume_type", &req)
	if err == nil {
		err = cloud.CheckText("name", req.Name, true)
	}
	if err == nil {
		err = c.CheckSpecs(req.Specs)
	}
	switch {
	case err != nil:
		return nil, err
	case !req.Public || !req.Access:
		return nil, cloud.Bad("The volume types of scstore are public.")
	case slices.ContainsFunc(allTypes(c), func(other volumeType) bool { return other.Name == req.Name && other.ID != t.ID }):
		return nil, cloud.Conflict("A volume type with that name already exists.")
	}
	t, err = volumeTypeTable.Update(c, t, func(t *volumeType) error {
		t.Name, t.Metadata = req.Name, t.Items()
		cloud.Set(&t.Description, req.Description)
		maps.Copy(t.Metadata, req.Specs)
		return nil
	})
	return cloud.Object{"volume_type": describeType(t)}, err
}

func deleteType(c *cloud.Call) (any, error) {
	t, err := GetType(c, c.ID())
	if err != nil {
		return nil, err
	} else if t.ID == defaultType.ID || slices.ContainsFunc(Table.All(c), func(v Record) bool { return v.Type == t.ID && !v.Dropped }) {
		return nil, cloud.Bad("The volume type is the default, or volumes have it.")
	}
	return nil, volumeTypeTable.Remove(c, t.ID)
}
