package cloud

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/frontend/openstack/seq"
)

// Metadata adds the routes for the metadata of objects. removed is the status after the removal of an item.
func (r Router) Metadata(path string, edit Editor, removed int) {
	whole := func(replace bool) Handler {
		return func(c *Call) (any, error) {
			var items map[string]string
			if err := c.Read("metadata", &items); err != nil {
				return nil, err
			}
			h, err := edit(c, func(h *Head) error {
				if h.Metadata = h.Items(); replace {
					clear(h.Metadata)
				}
				maps.Copy(h.Metadata, items)
				return nil
			})
			return Object{"metadata": h.Items()}, err
		}
	}
	item := func(c *Call, h *Head) error {
		if _, found := h.Metadata[c.Request.PathValue("key")]; !found {
			return Missing("Metadata item", c.Request.PathValue("key"))
		}
		return nil
	}
	r.Get(path, func(c *Call) (any, error) {
		h, err := edit(c, nil)
		return Object{"metadata": h.Items()}, err
	})
	r.Member("POST "+path, http.StatusOK, whole(false))
	r.Member("PUT "+path, http.StatusOK, whole(true))
	r.Get(path+"/{key}", func(c *Call) (any, error) {
		h, err := edit(c, nil)
		if key := c.Request.PathValue("key"); err == nil {
			return Object{"meta": Object{key: h.Metadata[key]}}, item(c, &h)
		}
		return nil, err
	})
	r.Member("PUT "+path+"/{key}", http.StatusOK, func(c *Call) (any, error) {
		var items map[string]string
		if err := c.Read("meta", &items); err != nil {
			return nil, err
		}
		if _, same := items[c.Request.PathValue("key")]; !same || len(items) != 1 {
			return nil, Bad("The body must have the one key of the path.")
		}
		_, err := edit(c, func(h *Head) error {
			h.Metadata = h.Items()
			maps.Copy(h.Metadata, items)
			return nil
		})
		return Object{"meta": items}, err
	})
	r.Member("DELETE "+path+"/{key}", removed, func(c *Call) (any, error) {
		_, err := edit(c, func(h *Head) error {
			defer delete(h.Metadata, c.Request.PathValue("key"))
			return item(c, h)
		})
		return nil, err
	})
}

// CleanTags returns tags in order, each once.
func CleanTags(tags []string) ([]string, error) {
	if slices.ContainsFunc(tags, func(tag string) bool { return strings.Contains(tag, ",") }) {
		return nil, Bad("A tag has no comma.")
	}
	return slices.Compact(slices.Sorted(slices.Values(tags))), nil
}

// Tags adds the routes for the tags of objects. added is the status after one was added.
func (r Router) Tags(path string, edit Editor, added int) {
	change := func(c *Call, f func(tags []string) ([]string, error)) (Head, error) {
		return edit(c, func(h *Head) (err error) {
			if h.Tags, err = f(h.Tags); err == nil {
				h.Tags, err = CleanTags(h.Tags)
			}
			return err
		})
	}
	without := func(c *Call, tags []string) ([]string, error) {
		tag := c.Request.PathValue("tag")
		if !slices.Contains(tags, tag) {
			return nil, Missing("Tag", tag)
		}
		return seq.Where(tags, func(other string) bool { return other != tag }), nil
	}
	r.Get(path, Unfiltered(func(c *Call) (any, error) {
		h, err := edit(c, nil)
		return Object{"tags": seq.OrEmpty(h.Tags)}, err
	}))
	r.Member("PUT "+path, http.StatusOK, func(c *Call) (any, error) {
		var tags []string
		if err := c.Read("tags", &tags); err != nil {
			return nil, err
		}
		h, err := change(c, func([]string) ([]string, error) { return tags, nil })
		return Object{"tags": seq.OrEmpty(h.Tags)}, err
	})
	r.Member("DELETE "+path, http.StatusNoContent, func(c *Call) (any, error) {
		return Nothing(change(c, func([]string) ([]string, error) { return nil, nil }))
	})
	r.Member("GET "+path+"/{tag}", http.StatusNoContent, func(c *Call) (any, error) {
		h, err := edit(c, nil)
		if err != nil {
			return nil, err
		}
		return Nothing(without(c, h.Tags))
	})
	r.Member("PUT "+path+"/{tag}", added, func(c *Call) (any, error) {
		return Nothing(change(c, func(tags []string) ([]string, error) { return append(tags, c.Request.PathValue("tag")), nil }))
	})
	r.Member("DELETE "+path+"/{tag}", http.StatusNoContent, func(c *Call) (any, error) {
		return Nothing(change(c, func(tags []string) ([]string, error) { return without(c, tags) }))
	})
}

// Nothing returns an answer without a body.
func Nothing[T any](_ T, err error) (any, error) { return nil, err }

// Fixed returns a handler with a constant answer.
func Fixed(body any) Handler { return func(*Call) (any, error) { return body, nil } }
