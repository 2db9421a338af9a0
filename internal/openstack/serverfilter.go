package openstack

import (
	"cmp"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var byChange = []string{"changes-since", "changes-before"}

// changedFilter returns the filter of these parameters.
func (c *call) changedFilter() (func(time.Time) bool, error) {
	from, err := parseTime(cmp.Or(c.query.Get(byChange[0]), "0001-01-01"))
	to, wrong := parseTime(cmp.Or(c.query.Get(byChange[1]), "9999-01-01"))
	return func(t time.Time) bool { return !t.Before(from) && !t.Truncate(time.Second).After(to) }, cmp.Or(err, wrong)
}

// serverValues has what servers are filtered and sorted by.
var serverValues = map[string]func(*instance) string{
	"name":              func(s *instance) string { return s.Name },
	"display_name":      func(s *instance) string { return s.Name },
	"description":       func(s *instance) string { return s.Description },
	"uuid":              func(s *instance) string { return s.ID },
	"id":                func(s *instance) string { return s.ID },
	"status":            (*instance).status,
	"vm_state":          (*instance).vmState,
	"task_state":        func(s *instance) string { return s.Task },
	"flavor":            func(s *instance) string { return s.Flavor.ID },
	"image":             func(s *instance) string { return s.Image },
	"reservation_id":    func(s *instance) string { return s.Reservation },
	"user_id":           func(s *instance) string { return s.User },
	"key_name":          func(s *instance) string { return s.KeyName },
	"availability_zone": func(s *instance) string { site, _ := s.place(); return site },
	"host":              func(s *instance) string { _, host := s.place(); return host },
	"created_at":        func(s *instance) string { return micro(s.Created) },
	"updated_at":        func(s *instance) string { return micro(s.Updated) },
	"locked":            func(s *instance) string { return strconv.FormatBool(s.Locked) },
	"deleted":           func(*instance) string { return "false" },
}

// knowsOfServers reports whether the request may use one of them.
func (c *call) knowsOfServers(name string) bool {
	return serverValues[name] != nil && (name != "host" || c.rights.SeesAll())
}

// serverFilter returns the filter of a query.
func (c *call) serverFilter() (func(*instance) bool, error) {
	var all []func(*instance) bool
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		if slices.Contains(slices.Concat(shaping, byProject, byChange), name) || strings.Join(c.query[name], "") == "" {
			continue
		}
		t, err := c.serverTest(name, c.query[name])
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	changed, err := c.changedFilter()
	return func(s *instance) bool {
		return c.lists(s.Project) && changed(s.Updated) && !slices.ContainsFunc(all, func(holds func(*instance) bool) bool { return !holds(s) })
	}, err
}

// serverTest returns the test of one parameter. As in Nova, name, description and ip are regular expressions.
func (c *call) serverTest(name string, values []string) (func(*instance) bool, error) {
	last, of := values[len(values)-1], serverValues[name]
	re, err := regexp.Compile(last)
	if err != nil || len(last) > maxText {
		re = regexp.MustCompile(regexp.QuoteMeta(strings.ToValidUTF8(last, "")))
	}
	switch {
	case slices.Contains(byTags, name):
		tags := strings.Split(strings.Join(values, ","), ",")
		return func(s *instance) bool { return matchesTags(name, tags, s.Tags) }, nil
	case name == "ip":
		return func(s *instance) bool {
			return slices.ContainsFunc(s.cards, func(k card) bool { return re.MatchString(k.Address.String()) })
		}, nil
	case !c.knowsOfServers(name):
		return nil, unknownFilter(name)
	case name == "name", name == "display_name", name == "description":
		return func(s *instance) bool { return re.MatchString(of(s)) }, nil
	case name == "locked", name == "deleted":
		t, err := testOf(nova, name, reflect.Bool, values)
		return func(s *instance) bool { return t(of(s)) }, err
	case name == "status":
		values = convert(values, strings.ToUpper)
	case name == "flavor", name == "image": // may be links
		values = convert(values, path.Base)
	}
	return func(s *instance) bool { return slices.Contains(values, of(s)) }, nil
}

// sortServers applies the order of a query to a list in which the newest is first.
func (c *call) sortServers(list []*instance) error {
	order, err := c.sortKeys(c.knowsOfServers)
	for _, by := range slices.Backward(order) {
		of := serverValues[by.name]
		slices.SortStableFunc(list, func(a, b *instance) int {
			if by.down {
				a, b = b, a
			}
			return cmp.Compare(of(a), of(b))
		})
	}
	return err
}
