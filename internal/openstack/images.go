package openstack

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

// image is the record of an image. Its metadata are its properties.
type image struct {
	head
	Volume    string `json:",omitempty"` // id of the cluster's image; empty until it has data
	Format    string `json:",omitempty"` // of the file that was uploaded
	Container string `json:",omitempty"`
	SizeBytes int64  `json:",omitempty"` // of that file
	MD5       string `json:",omitempty"`
	SHA512    string `json:",omitempty"`

	Visibility      string
	Protected       bool  `json:",omitempty"`
	Hidden          bool  `json:",omitempty"` // from lists
	MinDisk, MinRAM int64 `json:",omitempty"` // GiB, MiB

	Saver   string    `json:",omitempty"` // the host that writes its data
	Job     string    `json:",omitempty"` // in which it does so; an upload has none
	Began   time.Time `json:",omitzero"`
	Copy    bool      `json:",omitempty"` // its data come from a volume
	Killed  bool      `json:",omitempty"` // that has failed
	Staged  bool      `json:",omitempty"` // it has its data, and waits for the import
	Dropped bool      `json:",omitempty"` // see reap

	real api.Volume
}

func imageRoutes(r router) {
	r.versions(http.StatusMultipleChoices)
	r.add(Public, "GET /versions", http.StatusOK, func(c *call) (any, error) { return object{"versions": []version{c.version(glance)}}, nil })
	r = r.below("/v2")
	r.get("/schemas/image", fixed(imageSchema()))
	r.get("/schemas/images", fixed(object{"name": "images", "properties": object{"images": object{"type": "array", "items": imageSchema()}}}))
	r.get("/metadefs/namespaces", fixed(object{"namespaces": []object{}}))
	r.get("/schemas/metadefs/namespace", fixed(object{"name": "namespace", "properties": object{}}))
	r.get("/info/import", fixed(object{"import-methods": object{"description": "Import methods available.", "type": "array", "value": []string{importMethod}}}))
	r.get("/images", listImages)
	r.member("POST /images", http.StatusCreated, createImage)
	r = r.below("/images/{id}")
	r.get("", func(c *call) (any, error) {
		i, err := getImage(c, c.id())
		return c.describeImage(i), err
	})
	r.member("PATCH ", http.StatusOK, patchImage)
	r.member("DELETE ", http.StatusNoContent, deleteImage)
	r.member("PUT /file", http.StatusNoContent, uploadImage(false))
	r.member("PUT /stage", http.StatusNoContent, uploadImage(true))
	r.member("POST /import", http.StatusAccepted, importImage)
	r.member("GET /file", 0, downloadImage)
	r.tags("/tags", editorOf(func(c *call) *table[image] { return c.images }, getImage), http.StatusNoContent)
}

// everyImage returns the images of all projects (I1), the newest first.
func (c *call) everyImage() (list []image, err error) {
	all, err := c.allImages()
	byID := map[string]api.Volume{}
	for _, v := range all {
		byID[idOf(v.ID)] = v
	}
	for _, i := range c.images.all() {
		if name := c.pathOf(i.Volume); name != "" { // a rename may have given it to another project
			i.Project = c.projectOf(name)
		}
		if i.real = byID[i.Volume]; !i.Dropped && (i.Volume == "" || c.pathOf(i.Volume) != "") {
			list = append(list, i)
		}
		delete(byID, i.Volume)
	}
	for id, v := range byID {
		list = append(list, image{head: c.headOf(id, v.Name, v.CreatedAt), Volume: id, Format: "raw", Container: "bare", SizeBytes: v.SizeBytes, Visibility: "private", real: v})
	}
	slices.SortFunc(list, newestFirst)
	return list, err
}

func (c *call) seesImage(i image) bool { return i.Visibility == "public" || c.sees(i.Project) }

func getImage(c *call, id string) (image, error) {
	list, err := c.everyImage()
	i, found := find(list, func(i image) bool { return i.ID == id && c.seesImage(i) })
	if !found {
		err = cmp.Or(err, missing("Image", id))
	}
	return i, err
}

// imagesByBase returns a function that finds the id of the image on which a volume is based.
func (c *call) imagesByBase() func(scstore.VolumeID) string {
	var bases map[scstore.VolumeID]string
	return func(id scstore.VolumeID) string {
		if bases == nil {
			images, _ := c.everyImage() // a server is shown without its image then
			volumes, _ := c.allVolumes()
			bases = map[scstore.VolumeID]string{}
			for _, v := range volumes {
				i, _ := find(images, func(i image) bool { return v.Base != "" && i.real.Name == v.Base })
				if i.Visibility == "public" || i.Project == c.projectOf(v.Name) {
					bases[v.ID] = i.ID
				}
			}
		}
		return bases[id]
	}
}

func (i image) status() string {
	switch {
	case i.Volume != "" && i.Staged:
		return "uploading"
	case i.Volume != "":
		return "active"
	case i.Killed:
		return "killed"
	case i.Saver != "":
		return "saving"
	}
	return "queued"
}

// imageFields are the members of an image that a request can set.
type imageFields struct {
	Name       *string  `json:"name"`
	Format     *string  `json:"disk_format"`
	Container  *string  `json:"container_format"`
	Visibility string   `json:"visibility"`
	Protected  bool     `json:"protected"`
	Hidden     bool     `json:"os_hidden"`
	MinDisk    int64    `json:"min_disk"`
	MinRAM     int64    `json:"min_ram"`
	Tags       []string `json:"tags"`
}

// imageFacts are the others.
type imageFacts struct {
	ID        string  `json:"id"`
	Status    string  `json:"status"`
	Owner     string  `json:"owner"`
	Size      *int64  `json:"size"`
	Virtual   *int64  `json:"virtual_size"`
	Checksum  *string `json:"checksum"`
	Algorithm *string `json:"os_hash_algo"`
	Hash      *string `json:"os_hash_value"`
	Created   string  `json:"created_at"`
	Updated   string  `json:"updated_at"`
	Self      string  `json:"self"`
	File      string  `json:"file"`
	Schema    string  `json:"schema"`
}

// settable returns the members that a request can set. Glance has an image's properties among them.
func (i image) settable() object {
	body := members(imageFields{orNull(i.Name), orNull(i.Format), orNull(i.Container), i.Visibility, i.Protected, i.Hidden, i.MinDisk, i.MinRAM, orEmpty(i.Tags)})
	for key, value := range i.Metadata {
		body[key] = value
	}
	return body
}

func (c *call) describeImage(i image) object {
	self := "/v2/images/" + i.ID
	facts := imageFacts{
		ID: i.ID, Status: i.status(), Owner: c.ownerID(i.Project), Size: orNull(i.SizeBytes), Virtual: orNull(i.real.SizeBytes), Checksum: orNull(i.MD5), Hash: orNull(i.SHA512),
		Created: zulu(i.Created), Updated: zulu(i.Updated), Self: self, File: self + "/file", Schema: "/v2/schemas/image",
	}
	if i.SHA512 != "" {
		facts.Algorithm = new("sha512")
	}
	if !c.sees(i.Project) {
		facts.Owner = strings.ReplaceAll(outside.ID, "-", "")
	}
	body := i.settable()
	maps.Copy(body, members(facts))
	return body
}

func imageSchema() object {
	properties := object{}
	for name := range members(imageFacts{}) {
		properties[name] = object{"readOnly": name != "id" && name != "owner"}
	}
	for name := range members(imageFields{}) {
		properties[name] = object{}
	}
	properties["disk_format"], properties["container_format"] = object{"enum": []any{nil, "raw", "qcow2", "iso"}}, object{"enum": []any{nil, "bare"}}
	return object{"name": "image", "properties": properties, "additionalProperties": object{"type": "string"}}
}

// imageBody has the members of every image.
type imageBody struct {
	imageFields
	imageFacts
}

func listImages(c *call) (any, error) {
	all, err := c.everyImage()
	least, noLeast := c.bound("size_min", 0)
	most, noMost := c.bound("size_max", math.MaxInt64)
	if c.query.Get("visibility") == "all" {
		c.query.Del("visibility")
	}
	own, members := []string{"size_min", "size_max", "member_status", "is_public", "page_size"}, memberNames(imageBody{})
	properties := where(slices.Collect(maps.Keys(c.query)), func(name string) bool { // as in Glance, all other parameters
		return members[name] == reflect.Invalid && name != "tag" && !slices.Contains(own, name) && !slices.Contains(shaping, name)
	})
	all = where(all, func(i image) bool {
		lacks := func(name string) bool {
			value, has := i.Metadata[name]
			return !has || !slices.Contains(c.query[name], value)
		}
		public := unset(c.query["is_public"]) || isTrue(c.query.Get("is_public")) == (i.Visibility == "public")
		return c.seesImage(i) && public && i.Hidden == isTrue(c.query.Get("os_hidden")) && i.SizeBytes >= least && i.SizeBytes <= most && !slices.ContainsFunc(properties, lacks)
	})
	if !slices.Contains([]string{"", "accepted", "all"}, c.query.Get("member_status")) { // no image has members
		all = nil
	}
	list, next, uncut := search(c, imageBody{}, convert(all, c.describeImage), slices.Concat(own, properties)...)
	body := object{"images": list, "first": "/v2/images", "schema": "/v2/schemas/images"}
	if next != "" {
		body["next"] = "/v2/images" + next
	}
	return body, cmp.Or(err, noLeast, noMost, uncut)
}

// setImage gives an image these members, and no others.
func (c *call) setImage(i *image, body object) error {
	fields, facts, properties := members(imageFields{}), members(imageFacts{}), map[string]string{}
	for key, value := range body {
		text, isText := value.(string)
		_, isField := fields[key]
		switch _, isFact := facts[key]; {
		case isField, value == nil:
		case isFact, key == "locations":
			return fail(http.StatusForbidden, "Attribute '%s' is read-only.", key)
		case !isText:
			return bad("The property %.60q must be a text.", key)
		case unmet(key, text) != nil && i.Metadata[key] != text:
			return unmet(key, text)
		default:
			properties[key] = text
		}
	}
	req, was := imageFields{Name: new(""), Format: new(""), Container: new(""), Visibility: "shared"}, *i
	if text, _ := json.Marshal(body); json.Unmarshal(text, &req) != nil { // it came from JSON
		return bad("A member of the image has the wrong type.")
	}
	text := func(p *string) string { return *cmp.Or(p, new("")) }
	i.Name, i.Format, i.Container, i.Metadata = text(req.Name), text(req.Format), text(req.Container), properties
	i.Visibility, i.Protected, i.Hidden, i.MinDisk, i.MinRAM = req.Visibility, req.Protected, req.Hidden, req.MinDisk, req.MinRAM
	var err error
	switch i.Tags, err = cleanTags(req.Tags); {
	case !slices.Contains([]string{"", "raw", "qcow2", "iso"}, i.Format), cmp.Or(i.Container, "bare") != "bare":
		return bad("This API takes the disk formats raw, qcow2 and iso, in the container bare. scstore image import takes more.")
	case !slices.Contains([]string{"private", "shared", "public"}, i.Visibility), min(i.MinDisk, i.MinRAM) < 0, max(i.MinDisk, i.MinRAM) >= 1<<31:
		return bad("The visibility is private, shared or public; min_disk and min_ram are from 0 on.")
	case i.Visibility == "public" && was.Visibility != "public" && !c.isAdmin():
		return fail(http.StatusForbidden, "Only an admin of the cluster may make an image public.")
	case was.status() != "queued" && i.Format != was.Format:
		return fail(http.StatusForbidden, "An image with data keeps its disk_format.")
	}
	return err
}

var uuid = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func createImage(c *call) (any, error) {
	var body object
	if err := c.readInto(&body); err != nil {
		return nil, err
	}
	i := image{head: c.newHead("")}
	if id, given := body["id"].(string); given && (!uuid.MatchString(id) || !c.isAdmin() || c.pathOf(id) != "") {
		return nil, bad("Only an admin may choose the id of an image: a new UUID.")
	} else if given {
		i.ID = id
	}
	owner, _ := body["owner"].(string)
	maps.DeleteFunc(body, func(key string, _ any) bool { return key == "id" || key == "owner" })
	err := c.setImage(&i, body)
	if err == nil {
		err = common{ProjectID: owner}.apply(c, &i.head)
	}
	if err != nil {
		return nil, err
	}
	c.w.Header().Set("OpenStack-image-import-methods", importMethod)
	c.w.Header().Set("Location", c.url("/image/v2/images/"+i.ID))
	return c.describeImage(i), c.images.add(c, i)
}

// patchImage applies the part of JSON Patch (RFC 6902) that Glance has.
func patchImage(c *call) (any, error) {
	var changes []struct {
		Op, Path             string
		Add, Replace, Remove string // the path, in an earlier draft
		Value                any
	}
	i, err := owned(c, getImage, c.id())
	if err == nil {
		err = c.readInto(&changes)
	}
	if err != nil {
		return nil, err
	}
	changed, err := c.images.update(c, i, func(i *image) error {
		body := i.settable()
		for _, change := range changes {
			for op, path := range map[string]string{"add": change.Add, "replace": change.Replace, "remove": change.Remove} {
				if path != "" {
					change.Op, change.Path = op, path
				}
			}
			key := strings.NewReplacer("~1", "/", "~0", "~").Replace(strings.TrimPrefix(change.Path, "/"))
			switch _, has := body[key]; {
			case change.Op == "remove" && !has:
				return conflict("Property %.60s does not exist.", key)
			case change.Op == "remove":
				delete(body, key)
			case change.Op == "add", change.Op == "replace":
				body[key] = change.Value
			default:
				return bad("The operations are add, replace and remove.")
			}
		}
		return c.setImage(i, body)
	})
	changed.real, changed.Project = i.real, i.Project
	return c.describeImage(changed), err
}

func deleteImage(c *call) (any, error) {
	i, err := owned(c, getImage, c.id())
	if err == nil && i.Protected {
		err = fail(http.StatusForbidden, "The image is protected.")
	}
	if err == nil {
		_, err = c.images.update(c, i, func(i *image) error { i.Dropped = true; return nil })
	}
	if err != nil {
		return nil, err
	}
	c.note("remove an image", c.reap())
	return nothing(0, nil)
}

// showComputeImage is how Nova showed an image before the microversion 2.36.
func showComputeImage(c *call) (any, error) {
	i, err := getImage(c, c.id())
	status := map[string]string{"active": active, "killed": failed}[i.status()]
	return object{"image": object{
		"id": i.ID, "name": i.Name, "status": cmp.Or(status, "SAVING"), "progress": map[string]int{active: 100}[status], "created": zulu(i.Created), "updated": zulu(i.Updated),
		"minDisk": i.MinDisk, "minRam": i.MinRAM, "metadata": i.metadata(), "OS-EXT-IMG-SIZE:size": i.SizeBytes, "links": c.links("/compute/v2.1/images/" + i.ID),
	}}, err
}

// fromImage returns an image as the origin of a volume.
func (c *call) fromImage(id string) (origin, error) {
	i, err := getImage(c, id)
	if err == nil && (i.real.Name == "" || i.Staged) {
		err = bad("Image %s is not active.", id)
	}
	return origin{name: i.real.Name, sizeBytes: max(i.real.SizeBytes, i.MinDisk*gib), memoryMiB: i.MinRAM, hardware: i.hardware(), image: id, volumeType: i.Metadata["cinder_img_volume_type"]}, err
}

// origin is the source of a new volume.
type origin struct {
	name                        string // in scstore; empty: nothing
	place                       string // where it is written
	sizeBytes                   int64  // that the volume needs
	memoryMiB                   int64  // that its server needs
	hardware                    api.VMSettings
	image, snapshot, volumeType string // ids
}

// fits returns an error if a volume of that size, unless it is 0, is too small.
func (o origin) fits(sizeGiB int64) error {
	if sizeGiB < 0 || sizeGiB > 0 && sizeGiB*gib < o.sizeBytes {
		return bad("A disk of %d GiB is too small: its image or source needs %d.", sizeGiB, wholeGiB(o.sizeBytes))
	}
	return nil
}
