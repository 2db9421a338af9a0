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

// search filters, sorts and cuts answers by the query. A parameter that names a member keeps the answers in which
// that has one of its values. Others are ignored, because clients send many that mean nothing.
func search[T any](c *call, answers []T) (_ []object, next string, err error) {
	list := where(convert(answers, func(a T) object { return members(a) }), c.matches)
	keys, downs := c.query["sort_key"], c.query["sort_dir"]
	for part := range strings.SplitSeq(c.query.Get("sort"), ",") {
		if key, dir, _ := strings.Cut(part, ":"); key != "" {
			keys, downs = append(keys, key), append(downs, cmp.Or(dir, "desc"))
		}
	}
	for i, key := range slices.Backward(keys) {
		down := len(downs) > 0 && downs[min(i, len(downs)-1)] == "desc"
		slices.SortStableFunc(list, func(a, b object) int {
			if down {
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

func (c *call) matches(o object) bool {
	for name, wanted := range c.query {
		value, known := o[name]
		switch {
		case strings.Contains(name, "tag"):
			tags, _ := o["tags"].([]any)
			if !matchesTags(name, strings.Split(strings.Join(wanted, ","), ","), convert(tags, func(t any) string { return fmt.Sprint(t) })) {
				return false
			}
		case known && !slices.ContainsFunc(wanted, func(text string) bool { return has(value, text) }):
			return false
		}
	}
	return true
}

// orders has the results of Compare that each comparison of times allows.
var orders = map[string][]int{"gt": {1}, "gte": {0, 1}, "eq": {0}, "neq": {-1, 1}, "lte": {-1, 0}, "lt": {-1}}

// has reports whether a member has the value that a query names.
func has(value any, text string) bool {
	switch v := value.(type) {
	case bool:
		return text == "None" || v == isTrue(text)
	case nil:
		return text == "" || text == "None"
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return has(item, text) })
	case object: // KEY=VALUE, or a dictionary as Python writes it
		var wanted map[string]string
		if key, value, _ := strings.Cut(text, "="); json.Unmarshal([]byte(strings.ReplaceAll(text, "'", `"`)), &wanted) != nil {
			wanted = map[string]string{key: value}
		}
		for key, text := range wanted {
			if v[key] != text {
				return false
			}
		}
		return true
	}
	if op, when, _ := strings.Cut(text, ":"); orders[op] != nil {
		is, unparsed := parseTime(fmt.Sprint(value))
		than, err := parseTime(when)
		return unparsed == nil && err == nil && slices.Contains(orders[op], is.Compare(than))
	}
	if list, isList := strings.CutPrefix(text, "in:"); isList {
		return slices.Contains(strings.Split(strings.ReplaceAll(list, `"`, ""), ","), fmt.Sprint(value))
	}
	return fmt.Sprint(value) == text
}

// matchesTags applies one of the parameters about tags.
func matchesTags(parameter string, wanted, tags []string) bool {
	found := len(where(wanted, func(tag string) bool { return slices.Contains(tags, tag) }))
	switch parameter {
	case "tag", "tags":
		return found == len(wanted)
	case "tags-any":
		return found > 0
	case "not-tags":
		return found < len(wanted)
	case "not-tags-any":
		return found == 0
	}
	return true
}

// fields keeps the members that the query asks for.
func (c *call) fields(o object) object {
	if asked := c.query["fields"]; len(asked) > 0 {
		maps.DeleteFunc(o, func(name string, _ any) bool { return !slices.Contains(asked, name) })
	}
	return o
}

// searched returns the body of a list that is searched.
func searched[T any](c *call, key string, answers []T) (any, error) {
	list, next, err := search(c, answers)
	return c.listed(key, list, next), err
}
