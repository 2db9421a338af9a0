package openstack

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// page returns the part of a list that limit and marker ask for, and the query of the next page, if there is one.
// A list is only cut if the client sends a limit: some clients read a single page.
func page[T any](c *call, list []T, id func(T) string) (_ []T, next string, err error) {
	if marker := c.query.Get("marker"); marker != "" {
		i := slices.IndexFunc(list, func(item T) bool { return id(item) == marker })
		if i < 0 {
			return nil, "", bad("The marker %.80s could not be found.", marker)
		}
		list = list[i+1:]
	}
	for _, name := range []string{"offset", "limit"} {
		n, err := strconv.Atoi(cmp.Or(c.query.Get(name), "0"))
		switch {
		case err != nil || n < 0:
			return nil, "", bad("The %s must be a whole number from 0 on.", name)
		case name == "offset":
			list = list[min(n, len(list)):]
		case n > 0 && n <= len(list):
			list = list[:n]
			q := maps.Clone(c.query)
			q.Del("offset")
			q.Set("marker", id(list[n-1]))
			next = "?" + q.Encode()
		}
	}
	return orEmpty(list), next, nil
}

// listed returns the body of a list.
func (c *call) listed(key string, list any, next string) object {
	body := object{key: list}
	if next != "" {
		path, _, _ := strings.Cut(c.r.RequestURI, "?")
		body[key+"_links"] = []link{{c.url(path + next), "next"}}
	}
	return body
}

// convert returns the results of f.
func convert[T, U any](list []T, f func(T) U) []U {
	out := make([]U, len(list))
	for i, item := range list {
		out[i] = f(item)
	}
	return out
}

// where returns the items for which f is true.
func where[T any](list []T, f func(T) bool) (out []T) {
	for _, item := range list {
		if f(item) {
			out = append(out, item)
		}
	}
	return out
}

// find returns the first item for which f is true.
func find[T any](list []T, f func(T) bool) (item T, found bool) {
	if i := slices.IndexFunc(list, f); i >= 0 {
		return list[i], true
	}
	return item, false
}

// members returns an answer's members by their names, which is how queries refer to them.
func members(answer any) (m object) {
	text, _ := json.Marshal(answer) // answers are plain values
	d := json.NewDecoder(strings.NewReader(string(text)))
	d.UseNumber()
	_ = d.Decode(&m)
	return m
}

// search filters, sorts and cuts answers by the query. like is an answer, for the names of their members. own are the
// parameters that the caller has applied.
func search[T any](c *call, like any, answers []T, own ...string) (_ []object, next string, err error) {
	names := memberNames(like)
	matches, err := c.filter(names, own)
	if err != nil {
		return nil, "", err
	}
	list := where(convert(answers, func(a T) object { return members(a) }), matches)
	order, err := c.sortKeys(func(name string) bool { return names.resolve(name) != "" })
	if err != nil {
		return nil, "", err
	}
	for _, by := range slices.Backward(order) {
		key := names.resolve(by.name)
		slices.SortStableFunc(list, func(a, b object) int {
			if by.down {
				a, b = b, a
			}
			x, _ := strconv.ParseFloat(fmt.Sprint(a[key]), 64) // 0 for texts
			y, _ := strconv.ParseFloat(fmt.Sprint(b[key]), 64)
			_, numbers := a[key].(json.Number)
			return cmp.Or(map[bool]int{true: cmp.Compare(x, y)}[numbers], cmp.Compare(fmt.Sprint(a[key]), fmt.Sprint(b[key])))
		})
	}
	list, next, err = page(c, list, func(o object) string { return fmt.Sprint(o["id"]) })
	return convert(list, c.fields), next, err
}

type sortKey struct {
	name string
	down bool
}

// sortKeys returns the order that a query asks for. With a limit, a wrong order is a wrong selection.
func (c *call) sortKeys(known func(name string) bool) (keys []sortKey, err error) {
	names, dirs, usual := c.query["sort_key"], c.query["sort_dir"], "desc"
	if serviceOf(c.r) == neutron || strings.Contains(c.r.URL.Path, "/flavors") {
		usual = "asc"
	}
	if len(names) == 0 && len(dirs) > 0 {
		names = []string{map[bool]string{true: "created_at", false: "id"}[known("created_at")]}
	}
	for part := range strings.SplitSeq(c.query.Get("sort"), ",") {
		if name, dir, _ := strings.Cut(strings.TrimSpace(part), ":"); name != "" {
			names, dirs = append(names, name), append(dirs, cmp.Or(dir, usual))
		}
	}
	for i, name := range names {
		if i < len(dirs) {
			usual = strings.ToLower(dirs[i])
		}
		if !known(name) || usual != "asc" && usual != "desc" {
			return nil, bad("This list cannot be sorted by %.60q in the direction %.20q.", name, usual)
		}
		keys = append(keys, sortKey{name, usual == "desc"})
	}
	return keys, nil
}

// fields keeps the members that the query asks for.
func (c *call) fields(o object) object {
	if asked := c.query["fields"]; len(asked) > 0 {
		maps.DeleteFunc(o, func(name string, _ any) bool { return !slices.Contains(asked, name) })
	}
	return o
}

// searched returns the body of a list that is searched.
func searched[T any](c *call, key string, answers []T, own ...string) (any, error) {
	list, next, err := search(c, new(T), answers, own...)
	return c.listed(key, list, next), err
}
