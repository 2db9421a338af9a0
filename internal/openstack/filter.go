package openstack

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Scripts delete the objects that a query lists. So every filter is applied or refused (I2).

var (
	paging    = []string{"limit", "marker", "offset"}
	shaping   = append([]string{"sort", "sort_key", "sort_dir", "fields"}, paging...)
	byProject = []string{"all_tenants", "project_id", "tenant_id"} // see call.lists
	byTags    = []string{"tag", "tags", "tags-any", "not-tags", "not-tags-any"}
)

// aliases has the members that queries name in another way.
var aliases = map[string]string{
	"display_name": "name", "display_description": "description", "glance_metadata": "volume_image_metadata", "parent_region_id": "parent_id",
	"memory_mb": "ram", "root_gb": "disk", "flavorid": "id",
}

// names has the kinds of an answer's members.
type names map[string]reflect.Kind

func memberNames(answer any) names {
	all := names{}
	for _, f := range reflect.VisibleFields(reflect.Indirect(reflect.ValueOf(answer)).Type()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			all[name] = f.Type.Kind()
		}
	}
	return all
}

// resolve returns the member that a query means; empty if there is none.
func (n names) resolve(name string) string {
	member, _ := find([]string{name, aliases[name]}, func(member string) bool { return n[member] != reflect.Invalid })
	return member
}

// unset reports whether a parameter asks for nothing. Clients in Python send None for that.
func unset(values []string) bool {
	return !slices.ContainsFunc(values, func(text string) bool { return text != "" && text != "None" })
}

func unknownFilter(name string) error {
	return bad("scstore does not support the parameter %.60q for this list, and will not ignore it.", name)
}

// only refuses all parameters but some.
func (c *call) only(known ...string) error {
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		if !slices.Contains(known, name) && !unset(c.query[name]) {
			return unknownFilter(name)
		}
	}
	return nil
}

// bound reads a parameter that is a whole number.
func (c *call) bound(name string, otherwise int64) (int64, error) {
	if unset(c.query[name]) {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(c.query.Get(name), 10, 64)
	if err != nil {
		return 0, bad("%s must be a whole number.", name)
	}
	return n, nil
}

// test is applied to a member of an answer.
type test func(value any) bool

// filter returns what a query asks of answers with some members, apart from the parameters own.
func (c *call) filter(members names, own []string) (func(object) bool, error) {
	var all []func(object) bool
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		member := members.resolve(name)
		if slices.Contains(byTags, name) {
			member = members.resolve("tags")
		} else if serviceOf(c.r) == cinder {
			member = members.resolve(strings.TrimSuffix(name, "~"))
		}
		switch {
		case slices.Contains(shaping, name), slices.Contains(own, name), member == "" && unset(c.query[name]):
			continue
		case member == "":
			return nil, unknownFilter(name)
		}
		t, err := testOf(serviceOf(c.r), name, members[member], c.query[name])
		if err != nil {
			return nil, err
		}
		all = append(all, func(o object) bool { return t(o[member]) })
	}
	return func(o object) bool {
		return !slices.ContainsFunc(all, func(holds func(object) bool) bool { return !holds(o) })
	}, nil
}

// testOf returns the test of one parameter. Unless the reference says more, the member must have one of its values.
func testOf(of service, name string, kind reflect.Kind, values []string) (test, error) {
	has := equal
	switch {
	case slices.Contains(byTags, name):
		return func(v any) bool {
			tags, _ := v.([]any)
			return matchesTags(name, strings.Split(strings.Join(values, ","), ","), convert(tags, func(t any) string { return fmt.Sprint(t) }))
		}, nil
	case name == "fixed_ips":
		return addressTest(values)
	case strings.HasSuffix(name, "_at"):
		return timeTest(strings.Split(strings.Join(values, ","), ","))
	case strings.HasSuffix(name, "~"):
		has = func(v any, part string) bool { text, _ := v.(string); return strings.Contains(text, part) }
	case kind == reflect.Bool, name == "bootable":
		if slices.ContainsFunc(values, func(text string) bool { return !isTrue(text) && !isFalse(text) && text != "None" }) {
			return nil, bad("%s must be true or false.", name)
		}
		has = func(v any, text string) bool { return text == "None" || isTrue(fmt.Sprint(v)) == isTrue(text) }
	case of == glance && len(values) == 1 && strings.HasPrefix(values[0], "in:"):
		var err error
		if values, err = csv.NewReader(strings.NewReader(values[0][len("in:"):])).Read(); err != nil {
			return nil, bad("The list of %s is empty, or has a wrong quote.", name)
		}
	}
	return func(v any) bool { return slices.ContainsFunc(values, func(text string) bool { return has(v, text) }) }, nil
}

// equal reports whether a member has the value that a query names.
func equal(value any, text string) bool {
	switch v := value.(type) {
	case nil:
		return text == "" || text == "None"
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return equal(item, text) })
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
	return fmt.Sprint(value) == text
}

// addressTest reads Neutron's fixed_ips: an address must have one of the values of each key.
func addressTest(values []string) (test, error) {
	wanted := map[string][]string{}
	for _, text := range values {
		key, value, _ := strings.Cut(text, "=")
		if !slices.Contains([]string{"subnet_id", "ip_address", "ip_address_substr"}, key) || value == "" {
			return nil, bad("fixed_ips is subnet_id=, ip_address= or ip_address_substr= with a value.")
		}
		wanted[key] = append(wanted[key], value)
	}
	fits := func(item any) bool {
		address, _ := item.(object)
		for key, values := range wanted {
			member, part := strings.CutSuffix(key, "_substr")
			is := fmt.Sprint(address[member])
			if !slices.ContainsFunc(values, func(text string) bool { return is == text || part && strings.Contains(is, text) }) {
				return false
			}
		}
		return true
	}
	return func(v any) bool { list, _ := v.([]any); return slices.ContainsFunc(list, fits) }, nil
}

// orders has the results of Compare that each comparison of times allows.
var orders = map[string][]int{"gt": {1}, "gte": {0, 1}, "eq": {0}, "neq": {-1, 1}, "lte": {-1, 0}, "lt": {-1}}

// timeTest reads comparisons such as gt:TIME, which must all hold.
func timeTest(values []string) (test, error) {
	var violated []func(time.Time) bool
	for _, text := range values {
		op, when, _ := strings.Cut(text, ":")
		if orders[op] == nil {
			op, when = "eq", text
		}
		than, err := parseTime(when)
		if err != nil {
			return nil, err
		}
		violated = append(violated, func(is time.Time) bool { return !slices.Contains(orders[op], is.Compare(than)) })
	}
	return func(v any) bool {
		is, err := parseTime(fmt.Sprint(v))
		return err == nil && !slices.ContainsFunc(violated, func(by func(time.Time) bool) bool { return by(is) })
	}, nil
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
