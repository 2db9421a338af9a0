package cloud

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

	"scstore/internal/api/openstack/seq"
)

// Parameters that many lists have. Scripts delete the objects that a query lists, so every filter is applied or refused (I2).
var (
	Paging    = []string{"limit", "marker", "offset"}
	Shaping   = append([]string{"sort", "sort_key", "sort_dir", "fields"}, Paging...)
	ByProject = []string{"all_tenants", "project_id", "tenant_id"} // see call.lists
	ByTags    = []string{"tag", "tags", "tags-any", "not-tags", "not-tags-any"}
)

// aliases has the members that queries name in another way.
var aliases = map[string]string{
	"display_name": "name", "display_description": "description", "glance_metadata": "volume_image_metadata", "parent_region_id": "parent_id",
	"memory_mb": "ram", "root_gb": "disk", "flavorid": "id",
}

// names has the kinds of an answer's members.
type names map[string]reflect.Kind

// MemberNames returns those of a struct that is an answer.
func MemberNames(answer any) names {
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
	member, _ := seq.Find([]string{name, aliases[name]}, func(member string) bool { return n[member] != reflect.Invalid })
	return member
}

// Unset reports whether a parameter asks for nothing. Clients in Python send None for that.
func Unset(values []string) bool {
	return !slices.ContainsFunc(values, func(text string) bool { return text != "" && text != "None" })
}

// UnknownFilter returns the refusal of a parameter (I2).
func UnknownFilter(name string) error {
	return Bad("scstore does not support the parameter %.60q for this list, and will not ignore it.", name)
}

// Only refuses all parameters but some.
func (c *Call) Only(known ...string) error {
	for _, name := range slices.Sorted(maps.Keys(c.Query)) {
		if !slices.Contains(known, name) && !Unset(c.Query[name]) {
			return UnknownFilter(name)
		}
	}
	return nil
}

// Bound reads a parameter that is a whole number.
func (c *Call) Bound(name string, otherwise int64) (int64, error) {
	if Unset(c.Query[name]) {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(c.Query.Get(name), 10, 64)
	if err != nil {
		return 0, Bad("%s must be a whole number.", name)
	}
	return n, nil
}

// test is applied to a member of an answer.
type test func(value any) bool

// filter returns what a query asks of answers with some members, apart from the parameters own.
func (c *Call) filter(members names, own []string) (func(Object) bool, error) {
	var all []func(Object) bool
	for _, name := range slices.Sorted(maps.Keys(c.Query)) {
		member := members.resolve(name)
		if slices.Contains(ByTags, name) {
			member = members.resolve("tags")
		} else if ServiceOf(c.Request) == Cinder {
			member = members.resolve(strings.TrimSuffix(name, "~"))
		}
		switch {
		case slices.Contains(Shaping, name), slices.Contains(own, name), member == "" && Unset(c.Query[name]):
			continue
		case member == "":
			return nil, UnknownFilter(name)
		}
		t, err := TestOf(ServiceOf(c.Request), name, members[member], c.Query[name])
		if err != nil {
			return nil, err
		}
		all = append(all, func(o Object) bool { return t(o[member]) })
	}
	return func(o Object) bool {
		return !slices.ContainsFunc(all, func(holds func(Object) bool) bool { return !holds(o) })
	}, nil
}

// TestOf returns the test of one parameter. Unless the reference says more, the member must have one of its values.
func TestOf(of service, name string, kind reflect.Kind, values []string) (test, error) {
	has := Equal
	switch {
	case slices.Contains(ByTags, name):
		return func(v any) bool {
			tags, _ := v.([]any)
			return MatchesTags(name, strings.Split(strings.Join(values, ","), ","), seq.Map(tags, func(t any) string { return fmt.Sprint(t) }))
		}, nil
	case name == "fixed_ips":
		return addressTest(values)
	case strings.HasSuffix(name, "_at"):
		return timeTest(strings.Split(strings.Join(values, ","), ","))
	case strings.HasSuffix(name, "~"):
		has = func(v any, part string) bool { text, _ := v.(string); return strings.Contains(text, part) }
	case kind == reflect.Bool, name == "bootable":
		if slices.ContainsFunc(values, func(text string) bool { return !IsTrue(text) && !IsFalse(text) && text != "None" }) {
			return nil, Bad("%s must be true or false.", name)
		}
		has = func(v any, text string) bool { return text == "None" || IsTrue(fmt.Sprint(v)) == IsTrue(text) }
	case of == Glance && len(values) == 1 && strings.HasPrefix(values[0], "in:"):
		var err error
		if values, err = csv.NewReader(strings.NewReader(values[0][len("in:"):])).Read(); err != nil {
			return nil, Bad("The list of %s is empty, or has a wrong quote.", name)
		}
	}
	return func(v any) bool { return slices.ContainsFunc(values, func(text string) bool { return has(v, text) }) }, nil
}

// Equal reports whether a member has the value that a query names.
func Equal(value any, text string) bool {
	switch v := value.(type) {
	case nil:
		return text == "" || text == "None"
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return Equal(item, text) })
	case Object: // KEY=VALUE, or a dictionary as Python writes it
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
			return nil, Bad("fixed_ips is subnet_id=, ip_address= or ip_address_substr= with a value.")
		}
		wanted[key] = append(wanted[key], value)
	}
	fits := func(item any) bool {
		address, _ := item.(Object)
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
		than, err := ParseTime(when)
		if err != nil {
			return nil, err
		}
		violated = append(violated, func(is time.Time) bool { return !slices.Contains(orders[op], is.Compare(than)) })
	}
	return func(v any) bool {
		is, err := ParseTime(fmt.Sprint(v))
		return err == nil && !slices.ContainsFunc(violated, func(by func(time.Time) bool) bool { return by(is) })
	}, nil
}

// MatchesTags applies one of the parameters about tags.
func MatchesTags(parameter string, wanted, tags []string) bool {
	found := len(seq.Where(wanted, func(tag string) bool { return slices.Contains(tags, tag) }))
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
