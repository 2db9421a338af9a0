package cloud

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore/internal/frontend/openstack/seq"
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
	"memory_mb": "ram", "root_gb": "disk", "flavorid": "id", "changed_since": "updated_at",
}

// names has the types of an answer's members.
type names map[string]reflect.Type

// MemberNames returns those of a struct that is an answer.
func MemberNames(answer any) names {
	all := names{}
	for _, f := range reflect.VisibleFields(reflect.Indirect(reflect.ValueOf(answer)).Type()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			all[name] = f.Type
		}
	}
	return all
}

// resolve returns the member that a query means; empty if there is none.
func (n names) resolve(name string) string {
	member, _ := seq.Find([]string{name, aliases[name]}, func(member string) bool { return n[member] != nil })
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

// Unfiltered returns a handler for a list that has no parameters. It refuses any.
func Unfiltered(h Handler) Handler {
	return func(c *Call) (any, error) {
		if err := c.Only(); err != nil {
			return nil, err
		}
		return h(c)
	}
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

// filter returns those of some answers that a query asks for. It leaves the parameters own to the caller.
func (c *Call) filter(members names, own []string, list []Object) ([]Object, error) {
	of, all := ServiceOf(c.Request), list
	for _, name := range slices.Sorted(maps.Keys(c.Query)) {
		member, values := members.filteredBy(of, name), c.Query[name]
		switch {
		case slices.Contains(Shaping, name), slices.Contains(own, name), member == "" && Unset(values):
			continue
		case member == "", withheld(of, member, all):
			return nil, UnknownFilter(name)
		}
		t, err := TestOf(of, name, members[member], values)
		if err != nil {
			return nil, err
		}
		list = seq.Where(list, func(o Object) bool { return t(o[member]) })
	}
	return list, nil
}

// filteredBy returns the member that a parameter tests; empty if there is none.
func (n names) filteredBy(of service, name string) string {
	switch {
	case slices.Contains(ByTags, name):
		name = "tags"
	case of == Cinder:
		name = strings.TrimSuffix(name, "~")
	case of == Keystone:
		name, _, _ = strings.Cut(name, "__")
	}
	return n.resolve(name)
}

// withheld reports whether answers lack a member because of the request's microversion or role. A filter for it would
// match nothing, whatever the objects are like.
func withheld(of service, member string, list []Object) bool {
	optional := of == Nova || of == Cinder && strings.HasPrefix(member, "os-")
	return optional && len(list) > 0 && !slices.ContainsFunc(list, func(o Object) bool { _, has := o[member]; return has })
}

// TestOf returns the test of one parameter about a member of some type. Unless the reference says more, the member must
// have one of its values.
func TestOf(of service, name string, t reflect.Type, values []string) (test, error) {
	parts := strings.FieldsFunc(strings.Join(values, ","), func(r rune) bool { return r == ',' })
	switch _, comparison, inexact := strings.Cut(name, "__"); {
	case slices.Contains(ByTags, name):
		return func(v any) bool {
			tags, _ := v.([]any)
			return len(parts) == 0 || MatchesTags(name, parts, seq.Map(tags, func(t any) string { return fmt.Sprint(t) }))
		}, nil
	case name == "fixed_ips":
		return addressTest(values)
	case name == "changed_since":
		return timeTest(seq.Map(parts, func(when string) string { return "gte:" + when }))
	case strings.HasSuffix(name, "_at"):
		return timeTest(parts)
	case inexact:
		return inexactTest(name, comparison, values)
	}
	values, err := alternatives(of, name, values)
	tests := make([]test, len(values))
	for i := 0; i < len(values) && err == nil; i++ {
		tests[i], err = valueTest(of, name, t, values[i])
	}
	return func(v any) bool { return slices.ContainsFunc(tests, func(holds test) bool { return holds(v) }) }, err
}

// Equal reports whether a member has the value that a query names.
func Equal(value any, text string) bool {
	switch v := value.(type) {
	case nil:
		return text == "" || text == "None"
	case bool:
		return v && IsTrue(text) || !v && IsFalse(text)
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return Equal(item, text) })
	case Object:
		wanted, ok := pairs(text)
		for i := 0; ok && i+1 < len(wanted); i += 2 {
			inner, has := v[wanted[i]]
			ok = has && Equal(inner, wanted[i+1])
		}
		return ok || text == ""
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
		violated = append(violated, func(is time.Time) bool {
			if op == "eq" && than.Nanosecond() == 0 { // some answers show only the seconds of their times
				is = is.Truncate(time.Second)
			}
			return !slices.Contains(orders[op], is.Compare(than))
		})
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
