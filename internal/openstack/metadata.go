package openstack

import (
	"maps"
	"net/http"
	"slices"
	"strings"
)

// metadata adds the routes for the metadata of objects. removed is the status after the removal of an item.
func (r router) metadata(path string, edit editor, removed int) {
	whole := func(replace bool) handler {
		return func(c *call) (any, error) {
			var items map[string]string
			if err := c.read("metadata", &items); err != nil {
				return nil, err
			}
			h, err := edit(c, func(h *head) error {
				if h.Metadata = h.metadata(); replace {
					clear(h.Metadata)
				}
				maps.Copy(h.Metadata, items)
				return nil
			})
			return object{"metadata": h.metadata()}, err
		}
	}
	item := func(c *call, h *head) error {
		if _, found := h.Metadata[c.r.PathValue("key")]; !found {
			return missing("Metadata item", c.r.PathValue("key"))
		}
		return nil
	}
	r.get(path, func(c *call) (any, error) {
		h, err := edit(c, nil)
		return object{"metadata": h.metadata()}, err
	})
	r.member("POST "+path, http.StatusOK, whole(false))
	r.member("PUT "+path, http.StatusOK, whole(true))
	r.get(path+"/{key}", func(c *call) (any, error) {
		h, err := edit(c, nil)
		if key := c.r.PathValue("key"); err == nil {
			return object{"meta": object{key: h.Metadata[key]}}, item(c, &h)
		}
		return nil, err
	})
	r.member("PUT "+path+"/{key}", http.StatusOK, func(c *call) (any, error) {
		var items map[string]string
		if err := c.read("meta", &items); err != nil {
			return nil, err
		}
		if _, same := items[c.r.PathValue("key")]; !same || len(items) != 1 {
			return nil, bad("The body must have the one key of the path.")
		}
		_, err := edit(c, func(h *head) error {
			h.Metadata = h.metadata()
			maps.Copy(h.Metadata, items)
			return nil
		})
		return object{"meta": items}, err
	})
	r.member("DELETE "+path+"/{key}", removed, func(c *call) (any, error) {
		_, err := edit(c, func(h *head) error {
			defer delete(h.Metadata, c.r.PathValue("key"))
			return item(c, h)
		})
		return nil, err
	})
}

// cleanTags returns tags in order, each once.
func cleanTags(tags []string) ([]string, error) {
	if slices.ContainsFunc(tags, func(tag string) bool { return strings.Contains(tag, ",") }) {
		return nil, bad("A tag has no comma.")
	}
	return slices.Compact(slices.Sorted(slices.Values(tags))), nil
}

// tags adds the routes for the tags of objects. added is the status after one was added.
func (r router) tags(path string, edit editor, added int) {
	change := func(c *call, f func(tags []string) ([]string, error)) (head, error) {
		return edit(c, func(h *head) (err error) {
			if h.Tags, err = f(h.Tags); err == nil {
				h.Tags, err = cleanTags(h.Tags)
			}
			return err
		})
	}
	without := func(c *call, tags []string) ([]string, error) {
		tag := c.r.PathValue("tag")
		if !slices.Contains(tags, tag) {
			return nil, missing("Tag", tag)
		}
		return where(tags, func(other string) bool { return other != tag }), nil
	}
	r.get(path, func(c *call) (any, error) {
		h, err := edit(c, nil)
		return object{"tags": orEmpty(h.Tags)}, err
	})
	r.member("PUT "+path, http.StatusOK, func(c *call) (any, error) {
		var tags []string
		if err := c.read("tags", &tags); err != nil {
			return nil, err
		}
		h, err := change(c, func([]string) ([]string, error) { return tags, nil })
		return object{"tags": orEmpty(h.Tags)}, err
	})
	r.member("DELETE "+path, http.StatusNoContent, func(c *call) (any, error) {
		return nothing(change(c, func([]string) ([]string, error) { return nil, nil }))
	})
	r.member("GET "+path+"/{tag}", http.StatusNoContent, func(c *call) (any, error) {
		h, err := edit(c, nil)
		if err != nil {
			return nil, err
		}
		return nothing(without(c, h.Tags))
	})
	r.member("PUT "+path+"/{tag}", added, func(c *call) (any, error) {
		return nothing(change(c, func(tags []string) ([]string, error) { return append(tags, c.r.PathValue("tag")), nil }))
	})
	r.member("DELETE "+path+"/{tag}", http.StatusNoContent, func(c *call) (any, error) {
		return nothing(change(c, func(tags []string) ([]string, error) { return without(c, tags) }))
	})
}

// nothing returns an answer without a body.
func nothing[T any](_ T, err error) (any, error) { return nil, err }

// fixed returns a handler with a constant answer.
func fixed(body any) handler { return func(*call) (any, error) { return body, nil } }
