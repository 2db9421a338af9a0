package cloud

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"scstore/internal/frontend/openstack/seq"
)

// Page returns the part of a list that limit and marker ask for, and the query of the next page, if there is one.
// A list is only cut if the client sends a limit: some clients read a single page.
func Page[T any](c *Call, list []T, id func(T) string) (_ []T, next string, err error) {
	if marker := c.Query.Get("marker"); marker != "" {
		i := slices.IndexFunc(list, func(item T) bool { return id(item) == marker })
		if i < 0 {
			return nil, "", Bad("The marker %.80s could not be found.", marker)
		}
		list = list[i+1:]
	}
	for _, name := range []string{"offset", "limit"} {
		n, err := strconv.Atoi(cmp.Or(c.Query.Get(name), "0"))
		switch {
		case err != nil || n < 0:
			return nil, "", Bad("The %s must be a whole number from 0 on.", name)
		case name == "offset":
			list = list[min(n, len(list)):]
		case n > 0 && n <= len(list):
			list = list[:n]
			q := maps.Clone(c.Query)
			q.Del("offset")
			q.Set("marker", id(list[n-1]))
			next = "?" + q.Encode()
		}
	}
	return seq.OrEmpty(list), next, nil
}

// Listed returns the body of a list.
func (c *Call) Listed(key string, list any, next string) Object {
	body := Object{key: list}
	if next != "" {
		path, _, _ := strings.Cut(c.Request.RequestURI, "?")
		body[key+"_links"] = []Link{{c.URL(path + next), "next"}}
	}
	return body
}

// Members returns an answer's members by their names, which is how queries refer to them.
func Members(answer any) (m Object) {
	text, _ := json.Marshal(answer) // answers are plain values
	d := json.NewDecoder(strings.NewReader(string(text)))
	d.UseNumber()
	_ = d.Decode(&m)
	return m
}

// Search filters, sorts and cuts answers by the query. like is an answer, for the names of their members. own are the
// parameters that the caller has applied.
func Search[T any](c *Call, like any, answers []T, own ...string) (_ []Object, next string, err error) {
	names := MemberNames(like)
	list, err := c.filter(names, own, seq.Map(answers, func(a T) Object { return Members(a) }))
	if err != nil {
		return nil, "", err
	}
	order, err := c.SortKeys(func(name string) bool { return names.resolve(name) != "" })
	if err != nil {
		return nil, "", err
	}
	for _, by := range slices.Backward(order) {
		key := names.resolve(by.Name)
		slices.SortStableFunc(list, func(a, b Object) int {
			if by.Down {
				a, b = b, a
			}
			x, _ := strconv.ParseFloat(fmt.Sprint(a[key]), 64) // 0 for texts
			y, _ := strconv.ParseFloat(fmt.Sprint(b[key]), 64)
			_, numbers := a[key].(json.Number)
			return cmp.Or(map[bool]int{true: cmp.Compare(x, y)}[numbers], cmp.Compare(fmt.Sprint(a[key]), fmt.Sprint(b[key])))
		})
	}
	list, next, err = Page(c, list, func(o Object) string { return fmt.Sprint(cmp.Or(o["uuid"], o["id"], o["alias"])) }) // for migrations, most objects and extensions
	return seq.Map(list, c.Fields), next, err
}

type sortKey struct {
	Name string
	Down bool
}

// SortKeys returns the order that a query asks for. With a limit, a wrong order is a wrong selection.
func (c *Call) SortKeys(known func(name string) bool) (keys []sortKey, err error) {
	names, dirs, usual := c.Query["sort_key"], c.Query["sort_dir"], "desc"
	if ServiceOf(c.Request) == Neutron || strings.Contains(c.Request.URL.Path, "/flavors") {
		usual = "asc"
	}
	if len(names) == 0 && len(dirs) > 0 {
		names = []string{map[bool]string{true: "created_at", false: "id"}[known("created_at")]}
	}
	for part := range strings.SplitSeq(c.Query.Get("sort"), ",") {
		if name, dir, _ := strings.Cut(strings.TrimSpace(part), ":"); name != "" {
			names, dirs = append(names, name), append(dirs, cmp.Or(dir, usual))
		}
	}
	for i, name := range names {
		if i < len(dirs) {
			usual = strings.ToLower(dirs[i])
		}
		if !known(name) || usual != "asc" && usual != "desc" {
			return nil, Bad("This list cannot be sorted by %.60q in the direction %.20q.", name, usual)
		}
		keys = append(keys, sortKey{name, usual == "desc"})
	}
	return keys, nil
}

// Fields keeps the members that the query asks for.
func (c *Call) Fields(o Object) Object {
	if asked := c.Query["fields"]; !Unset(asked) {
		maps.DeleteFunc(o, func(name string, _ any) bool { return !slices.Contains(asked, name) })
	}
	return o
}

// Searched returns the body of a list that is searched.
func Searched[T any](c *Call, key string, answers []T, own ...string) (any, error) {
	list, next, err := Search(c, new(T), answers, own...)
	return c.Listed(key, list, next), err
}

// Brief returns a searched list, with only some members unless details are asked for.
func Brief[T any](c *Call, key string, answers []T, own []string, kept ...string) (any, error) {
	list, next, err := Search(c, new(T), answers, own...)
	for _, o := range list {
		maps.DeleteFunc(o, func(name string, _ any) bool { return !c.Detailed() && !slices.Contains(kept, name) })
	}
	return c.Listed(key, list, next), err
}
