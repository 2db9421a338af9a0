package image

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// imageBody has the members of every image.
type imageBody struct {
	imageFields
	imageFacts
}

// measures has the numbers of an image that NAME_min and NAME_max bound. An image without data has no size.
var measures = map[string]func(Image) (n int64, known bool){
	"size":         func(i Image) (int64, bool) { return i.SizeBytes, i.SizeBytes > 0 },
	"virtual_size": func(i Image) (int64, bool) { return i.Native.SizeBytes, i.Native.SizeBytes > 0 },
	"min_disk":     func(i Image) (int64, bool) { return i.MinDisk, true },
	"min_ram":      func(i Image) (int64, bool) { return i.MinRAM, true },
}

// withinBounds returns the images whose measures are as the query asks, and the parameters for that.
func withinBounds(c *cloud.Call, list []Image) (_ []Image, parameters []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(measures)) {
		least, noLeast := c.Bound(name+"_min", math.MinInt64)
		most, noMost := c.Bound(name+"_max", math.MaxInt64)
		if parameters, err = append(parameters, name+"_min", name+"_max"), cmp.Or(err, noLeast, noMost); least != math.MinInt64 || most != math.MaxInt64 {
			list = seq.Where(list, func(i Image) bool { n, known := measures[name](i); return known && n >= least && n <= most })
		}
	}
	return list, parameters, err
}

// offered returns the images that a list may have, by the parameters that say who sees them.
func offered(c *cloud.Call) ([]Image, error) {
	all, err := everyImage(c)
	public, notPublic := c.Truth("is_public", false)
	hidden, notHidden := c.Truth("os_hidden", false)
	deleted, notDeleted := c.Truth("deleted", false)
	noVisibility := c.OneOf("visibility", "public", "private", "shared", "community", "all")
	noStatus := c.OneOf("member_status", "accepted", "pending", "rejected", "all")
	switch err = cmp.Or(err, notPublic, notHidden, notDeleted, noVisibility, noStatus); {
	case err != nil:
		return nil, err
	case deleted:
		return nil, cloud.Bad("scstore does not keep deleted images.")
	case !cloud.Unset(c.Query["changes-since"]):
		return nil, cloud.Bad("Version 2 of this API has no changes-since. Use updated_at=gte:TIME.")
	case slices.Contains([]string{"pending", "rejected"}, c.Query.Get("member_status")): // no image has members
		return nil, nil
	case cloud.Unset(c.Query["visibility"]), c.Query.Get("visibility") == "all":
		c.Query.Del("visibility")
	}
	return seq.Where(all, func(i Image) bool {
		return seesImage(c, i) && i.Hidden == hidden && (cloud.Unset(c.Query["is_public"]) || public == (i.Visibility == "public"))
	}), nil
}

func listImages(c *cloud.Call) (any, error) {
	all, err := offered(c)
	all, own, unbounded := withinBounds(c, all)
	own = append(own, "member_status", "is_public", "os_hidden", "deleted", "page_size")
	members, known := cloud.MemberNames(imageBody{}), slices.Concat(own, cloud.Shaping, cloud.ByTags)
	for name, values := range c.Query {
		if members[name] != nil || slices.Contains(known, name) {
			continue
		}
		if own = append(own, name); !cloud.Unset(values) { // as in Glance, every other parameter names a property
			all = seq.Where(all, func(i Image) bool { value, has := i.Metadata[name]; return has && slices.Contains(values, value) })
		}
	}
	list, next, uncut := cloud.Search(c, imageBody{}, seq.Map(all, cloud.Bind(c, describeImage)), own...)
	body := cloud.Object{"images": list, "first": "/v2/images", "schema": "/v2/schemas/images"}
	if next != "" {
		body["next"] = "/v2/images" + next
	}
	return body, cmp.Or(err, unbounded, uncut)
}
