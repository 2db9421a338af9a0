package openstack

import (
	"maps"
	"net/http"
	"slices"
)

// volumeType is the record of a name for a placement. Its metadata are its extra specs.
type volumeType struct{ head }

var defaultType = volumeType{head{ID: derivedID("default type"), Name: "__DEFAULT__", Description: "Default Volume Type"}}

func typeRoutes(r router) {
	r.get("/types", func(c *call) (any, error) { return searched(c, "volume_types", convert(c.allTypes(), describeType)) })
	r.get("/types/{id}", func(c *call) (any, error) {
		t, err := getType(c, c.id())
		return object{"volume_type": describeType(t)}, err
	})
	r.admin("POST /types", http.StatusOK, func(c *call) (any, error) {
		t := volumeType{c.newHead("")}
		t.Project = ""
		return c.changeType(t)
	})
	r.admin("PUT /types/{id}", http.StatusOK, func(c *call) (any, error) {
		t, err := getType(c, c.id())
		if err != nil {
			return nil, err
		}
		return c.changeType(t)
	})
	r.get("/types/{id}/encryption", fixed(object{}))
	r.admin("GET /qos-specs", http.StatusOK, fixed(object{"qos_specs": []object{}}))
	r.admin("DELETE /types/{id}", http.StatusAccepted, deleteType)
	r.specs("/types/{id}/extra_specs", editorOf(func(c *call) *table[volumeType] { return c.volumeTypes }, getType), http.StatusAccepted)
}

func (c *cloud) allTypes() []volumeType {
	list := c.volumeTypes.all()
	if !slices.ContainsFunc(list, func(t volumeType) bool { return t.ID == defaultType.ID }) {
		return append(slices.Clip(list), defaultType)
	}
	return list
}

// getType also finds a type by its name.
func getType(c *call, id string) (volumeType, error) {
	t, found := find(c.allTypes(), func(t volumeType) bool {
		return t.ID == id || t.Name == id || id == "default" && t.ID == defaultType.ID
	})
	if !found {
		return t, missing("Volume type", id)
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
	return typeBody{t.ID, t.Name, orNull(t.Description), true, true, t.metadata()}
}

func (c *call) changeType(t volumeType) (any, error) {
	req := typeBody{Name: t.Name, Description: &t.Description, Public: true, Access: true}
	err := c.read("volume_type", &req)
	if err == nil {
		err = checkText("name", req.Name, true)
	}
	if err == nil {
		err = c.checkSpecs(req.Specs)
	}
	switch {
	case err != nil:
		return nil, err
	case !req.Public || !req.Access:
		return nil, bad("The volume types of scstore are public.")
	case slices.ContainsFunc(c.allTypes(), func(other volumeType) bool { return other.Name == req.Name && other.ID != t.ID }):
		return nil, conflict("A volume type with that name already exists.")
	}
	t, err = c.volumeTypes.update(c, t, func(t *volumeType) error {
		t.Name, t.Metadata = req.Name, t.metadata()
		set(&t.Description, req.Description)
		maps.Copy(t.Metadata, req.Specs)
		return nil
	})
	return object{"volume_type": describeType(t)}, err
}

func deleteType(c *call) (any, error) {
	t, err := getType(c, c.id())
	if err != nil {
		return nil, err
	} else if t.ID == defaultType.ID || slices.ContainsFunc(c.volumes.all(), func(v volume) bool { return v.Type == t.ID && !v.Dropped }) {
		return nil, bad("The volume type is the default, or volumes have it.")
	}
	return nil, c.volumeTypes.remove(c, t.ID)
}
