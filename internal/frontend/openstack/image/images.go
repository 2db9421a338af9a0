package image

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta/annex"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Image is the record of an image. Its metadata are its properties.
type Image struct {
	cloud.Head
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

	Native api.Volume
}

// Table has the records.
var Table = &cloud.Table[Image]{Kind: "Image"}

var anchorOf cloud.Local[func(*cloud.Call) string]

// Oldest returns its name in scstore; empty if there is none.
func Oldest(c *cloud.Call) string {
	for _, i := range slices.Backward(Table.All(c)) {
		if name := c.PathOf(i.Volume); name != "" && !i.Dropped {
			return name
		}
	}
	return ""
}

// Routes adds the routes of the API. anchor names what new images are put beside.
func Routes(r cloud.Router, anchor func(*cloud.Call) string) {
	*anchorOf.Of(r.Local()) = anchor
	r.Versions(http.StatusMultipleChoices)
	r.Add(cloud.Public, "GET /versions", http.StatusOK, func(c *cloud.Call) (any, error) {
		return cloud.Object{"versions": []cloud.Version{c.DescribeVersion(cloud.Glance)}}, nil
	})
	r = r.Below("/v2")
	r.Get("/schemas/image", cloud.Fixed(imageSchema()))
	r.Get("/schemas/images", cloud.Fixed(cloud.Object{"name": "images", "properties": cloud.Object{"images": cloud.Object{"type": "array", "items": imageSchema()}}}))
	r.Get("/metadefs/namespaces", cloud.Fixed(cloud.Object{"namespaces": []cloud.Object{}}))
	r.Get("/schemas/metadefs/namespace", cloud.Fixed(cloud.Object{"name": "namespace", "properties": cloud.Object{}}))
	r.Get("/info/import", cloud.Fixed(cloud.Object{"import-methods": cloud.Object{"description": "Import methods available.", "type": "array", "value": []string{importMethod}}}))
	r.Get("/images", listImages)
	r.Member("POST /images", http.StatusCreated, createImage)
	r = r.Below("/images/{id}")
	r.Get("", func(c *cloud.Call) (any, error) {
		i, err := Get(c, c.ID())
		return describeImage(c, i), err
	})
	r.Member("PATCH ", http.StatusOK, patchImage)
	r.Member("DELETE ", http.StatusNoContent, Delete)
	r.Member("PUT /file", http.StatusNoContent, uploadImage(false))
	r.Member("PUT /stage", http.StatusNoContent, uploadImage(true))
	r.Member("POST /import", http.StatusAccepted, importImage)
	r.Member("GET /file", 0, downloadImage)
	r.Tags("/tags", cloud.EditorOf(Table, Get), http.StatusNoContent)
}

// everyImage returns the images of all projects (I1), the newest first.
func everyImage(c *cloud.Call) (list []Image, err error) {
	all, err := c.AllImages()
	byID := map[string]api.Volume{}
	for _, v := range all {
		byID[cloud.IDOf(v.ID)] = v
	}
	for _, i := range Table.All(c) {
		if name := c.PathOf(i.Volume); name != "" { // a rename may have given it to another project
			i.Project = c.ProjectOf(name)
		}
		if i.Native = byID[i.Volume]; !i.Dropped && (i.Volume == "" || c.PathOf(i.Volume) != "") {
			list = append(list, i)
		}
		delete(byID, i.Volume)
	}
	for id, v := range byID {
		list = append(list, Image{Head: c.HeadOf(id, v.Name, v.CreatedAt), Volume: id, Format: "raw", Container: "bare", SizeBytes: v.SizeBytes, Visibility: "private", Native: v})
	}
	slices.SortFunc(list, cloud.NewestFirst)
	return list, err
}

// Public returns a function that reports whether a volume is a public image now.
func Public(s *annex.State) func(scstore.VolumeID) bool {
	public := map[string]bool{}
	for _, i := range Table.In(s) {
		public[i.Volume] = i.Visibility == "public" && !i.Dropped
	}
	return func(id scstore.VolumeID) bool { return public[cloud.IDOf(id)] }
}

func seesImage(c *cloud.Call, i Image) bool { return i.Visibility == "public" || c.Sees(i.Project) }

// Get returns an image that the request may see.
func Get(c *cloud.Call, id string) (Image, error) {
	list, err := everyImage(c)
	i, found := seq.Find(list, func(i Image) bool { return i.ID == id && seesImage(c, i) })
	if !found {
		err = cmp.Or(err, cloud.Missing("Image", id))
	}
	return i, err
}

// ByBase returns a function that finds the id of the image on which a volume is based.
func ByBase(c *cloud.Call) func(scstore.VolumeID) string {
	var bases map[scstore.VolumeID]string
	return func(id scstore.VolumeID) string {
		if bases == nil {
			images, _ := everyImage(c) // a server is shown without its image then
			volumes, _ := c.AllVolumes()
			bases = map[scstore.VolumeID]string{}
			for _, v := range volumes {
				i, _ := seq.Find(images, func(i Image) bool { return v.Base != "" && i.Native.Name == v.Base })
				if i.Visibility == "public" || i.Project == c.ProjectOf(v.Name) {
					bases[v.ID] = i.ID
				}
			}
		}
		return bases[id]
	}
}

// Status returns Glance's word for its state.
func (i Image) Status() string {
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
func (i Image) settable() cloud.Object {
	body := cloud.Members(imageFields{cloud.OrNull(i.Name), cloud.OrNull(i.Format), cloud.OrNull(i.Container), i.Visibility, i.Protected, i.Hidden, i.MinDisk, i.MinRAM, seq.OrEmpty(i.Tags)})
	for key, value := range i.Metadata {
		body[key] = value
	}
	return body
}

func describeImage(c *cloud.Call, i Image) cloud.Object {
	self := "/v2/images/" + i.ID
	facts := imageFacts{
		ID: i.ID, Status: i.Status(), Owner: c.OwnerID(i.Project), Size: cloud.OrNull(i.SizeBytes), Virtual: cloud.OrNull(i.Native.SizeBytes), Checksum: cloud.OrNull(i.MD5), Hash: cloud.OrNull(i.SHA512),
		Created: cloud.Zulu(i.Created), Updated: cloud.Zulu(i.Updated), Self: self, File: self + "/file", Schema: "/v2/schemas/image",
	}
	if i.SHA512 != "" {
		facts.Algorithm = new("sha512")
	}
	if !c.Sees(i.Project) {
		facts.Owner = strings.ReplaceAll(cloud.DerivedID("outside"), "-", "")
	}
	body := i.settable()
	maps.Copy(body, cloud.Members(facts))
	return body
}

func imageSchema() cloud.Object {
	properties := cloud.Object{}
	for name := range cloud.Members(imageFacts{}) {
		properties[name] = cloud.Object{"readOnly": name != "id" && name != "owner"}
	}
	for name := range cloud.Members(imageFields{}) {
		properties[name] = cloud.Object{}
	}
	properties["disk_format"], properties["container_format"] = cloud.Object{"enum": []any{nil, "raw", "qcow2", "iso"}}, cloud.Object{"enum": []any{nil, "bare"}}
	return cloud.Object{"name": "image", "properties": properties, "additionalProperties": cloud.Object{"type": "string"}}
}

// Set gives an image these members, and no others.
func Set(c *cloud.Call, i *Image, body cloud.Object) error {
	fields, facts, properties := cloud.Members(imageFields{}), cloud.Members(imageFacts{}), map[string]string{}
	for key, value := range body {
		text, isText := value.(string)
		_, isField := fields[key]
		switch _, isFact := facts[key]; {
		case isField, value == nil:
		case isFact, key == "locations":
			return cloud.Fail(http.StatusForbidden, "Attribute '%s' is read-only.", key)
		case !isText:
			return cloud.Bad("The property %.60q must be a text.", key)
		case unmet(key, text) != nil && i.Metadata[key] != text:
			return unmet(key, text)
		default:
			properties[key] = text
		}
	}
	req, was := imageFields{Name: new(""), Format: new(""), Container: new(""), Visibility: "shared"}, *i
	if text, _ := json.Marshal(body); json.Unmarshal(text, &req) != nil { // it came from JSON
		return cloud.Bad("A member of the image has the wrong type.")
	}
	text := func(p *string) string { return *cmp.Or(p, new("")) }
	i.Name, i.Format, i.Container, i.Metadata = text(req.Name), text(req.Format), text(req.Container), properties
	i.Visibility, i.Protected, i.Hidden, i.MinDisk, i.MinRAM = req.Visibility, req.Protected, req.Hidden, req.MinDisk, req.MinRAM
	var err error
	switch i.Tags, err = cloud.CleanTags(req.Tags); {
	case !slices.Contains([]string{"", "raw", "qcow2", "iso"}, i.Format), cmp.Or(i.Container, "bare") != "bare":
		return cloud.Bad("This API takes the disk formats raw, qcow2 and iso, in the container bare. scstore image import takes more.")
	case !slices.Contains([]string{"private", "shared", "public"}, i.Visibility), min(i.MinDisk, i.MinRAM) < 0, max(i.MinDisk, i.MinRAM) >= 1<<31:
		return cloud.Bad("The visibility is private, shared or public; min_disk and min_ram are from 0 on.")
	case i.Visibility == "public" && was.Visibility != "public" && !c.IsAdmin():
		return cloud.Fail(http.StatusForbidden, "Only an admin of the cluster may make an image public.")
	case was.Status() != "queued" && i.Format != was.Format:
		return cloud.Fail(http.StatusForbidden, "An image with data keeps its disk_format.")
	}
	return err
}

var uuidForm = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func createImage(c *cloud.Call) (any, error) {
	var body cloud.Object
	if err := c.ReadInto(&body); err != nil {
		return nil, err
	}
	i := Image{Head: c.NewHead("")}
	if id, given := body["id"].(string); given && (!uuidForm.MatchString(id) || !c.IsAdmin() || c.PathOf(id) != "") {
		return nil, cloud.Bad("Only an admin may choose the id of an image: a new UUID.")
	} else if given {
		i.ID = id
	}
	owner, _ := body["owner"].(string)
	maps.DeleteFunc(body, func(key string, _ any) bool { return key == "id" || key == "owner" })
	err := Set(c, &i, body)
	if err == nil {
		err = cloud.Common{ProjectID: owner}.Apply(c, &i.Head)
	}
	if err != nil {
		return nil, err
	}
	c.Writer.Header().Set("OpenStack-image-import-methods", importMethod)
	c.Writer.Header().Set("Location", c.URL("/image/v2/images/"+i.ID))
	return describeImage(c, i), Table.Add(c, i)
}

// patchImage applies the part of JSON Patch (RFC 6902) that Glance has.
func patchImage(c *cloud.Call) (any, error) {
	var changes []struct {
		Op, Path             string
		Add, Replace, Remove string // the path, in an earlier draft
		Value                any
	}
	i, err := cloud.Owned(c, Get, c.ID())
	if err == nil {
		err = c.ReadInto(&changes)
	}
	if err != nil {
		return nil, err
	}
	changed, err := Table.Update(c, i, func(i *Image) error {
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
				return cloud.Conflict("Property %.60s does not exist.", key)
			case change.Op == "remove":
				delete(body, key)
			case change.Op == "add", change.Op == "replace":
				body[key] = change.Value
			default:
				return cloud.Bad("The operations are add, replace and remove.")
			}
		}
		return Set(c, i, body)
	})
	changed.Native, changed.Project = i.Native, i.Project
	return describeImage(c, changed), err
}

// Delete deletes the image in the request's path.
func Delete(c *cloud.Call) (any, error) {
	i, err := cloud.Owned(c, Get, c.ID())
	if err == nil && i.Protected {
		err = cloud.Fail(http.StatusForbidden, "The image is protected.")
	}
	if err == nil {
		_, err = Table.Update(c, i, func(i *Image) error { i.Dropped = true; return nil })
	}
	if err != nil {
		return nil, err
	}
	c.Note("remove an image", c.ReapWith(Reap))
	return cloud.Nothing(0, nil)
}

// OriginOf returns an image as the origin of a volume.
func OriginOf(c *cloud.Call, id string) (Origin, error) {
	i, err := Get(c, id)
	if err == nil && (i.Native.Name == "" || i.Staged) {
		err = cloud.Bad("Image %s is not active.", id)
	}
	return Origin{Name: i.Native.Name, SizeBytes: max(i.Native.SizeBytes, i.MinDisk*cloud.GiB), MemoryMiB: i.MinRAM, Hardware: i.hardware(), Image: id, VolumeType: i.Metadata["cinder_img_volume_type"]}, err
}

// Origin is the source of a new volume.
type Origin struct {
	Name                        string // in scstore; empty: nothing
	Place                       string // where it is written
	SizeBytes                   int64  // that the volume needs
	MemoryMiB                   int64  // that its server needs
	Hardware                    api.VMSettings
	Image, Snapshot, VolumeType string // ids
}

// Fits returns an error if a volume of that size, unless it is 0, is too small.
func (o Origin) Fits(sizeGiB int64) error {
	if sizeGiB < 0 || sizeGiB > 0 && sizeGiB*cloud.GiB < o.SizeBytes {
		return cloud.Bad("A disk of %d GiB is too small: its image or source needs %d.", sizeGiB, cloud.WholeGiB(o.SizeBytes))
	}
	return nil
}
