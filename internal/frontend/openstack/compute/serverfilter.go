package compute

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

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

var byChange = []string{"changes-since", "changes-before"}

// changedFilter returns the filter of these parameters.
func changedFilter(c *cloud.Call) (func(time.Time) bool, error) {
	from, err := cloud.ParseTime(cmp.Or(c.Query.Get(byChange[0]), "0001-01-01"))
	to, wrong := cloud.ParseTime(cmp.Or(c.Query.Get(byChange[1]), "9999-01-01"))
	if err == nil && wrong == nil && from.After(to) {
		err = cloud.Bad("The value of changes-since must be less than or equal to changes-before.")
	}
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
	"task_state":        (*instance).taskState,
	"flavor":            func(s *instance) string { return s.Flavor.ID },
	"image":             func(s *instance) string { return s.Image },
	"reservation_id":    func(s *instance) string { return s.Reservation },
	"user_id":           func(s *instance) string { return s.User },
	"key_name":          func(s *instance) string { return s.KeyName },
	"availability_zone": func(s *instance) string { site, _ := s.place(); return site },
	"host":              func(s *instance) string { _, host := s.place(); return host },
	"created_at":        func(s *instance) string { return cloud.Micro(s.Created) },
	"updated_at":        func(s *instance) string { return cloud.Micro(s.Updated) },
	"locked":            func(s *instance) string { return strconv.FormatBool(s.Locked) },
}

// knowsOfServers reports whether the request may use one of them.
func knowsOfServers(c *cloud.Call, name string) bool {
	return serverValues[name] != nil && (name != "host" || c.Rights.SeesAll())
}

// serverFilter returns the filter of a query.
func serverFilter(c *cloud.Call) (func(*instance) bool, error) {
	var all []func(*instance) bool
	for _, name := range slices.Sorted(maps.Keys(c.Query)) {
		if slices.Contains(slices.Concat(cloud.Shaping, cloud.ByProject, byChange), name) || strings.Join(c.Query[name], "") == "" {
			continue
		}
		t, err := serverTest(c, name, c.Query[name])
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	changed, err := changedFilter(c)
	return func(s *instance) bool {
		return c.Lists(s.Project) && changed(s.Updated) && !slices.ContainsFunc(all, func(holds func(*instance) bool) bool { return !holds(s) })
	}, err
}

// byPattern has the parameters that Nova takes as regular expressions, besides ip.
var byPattern = []string{"name", "display_name", "description", "availability_zone", "key_name", "reservation_id"}

// novaStatuses has all that Nova knows, including those that no server has here.
var novaStatuses = []string{
	active, "BUILD", "DELETED", failed, "HARD_REBOOT", "MIGRATING", "PASSWORD", paused, "REBOOT", "REBUILD", "RESCUE", "RESIZE", "REVERT_RESIZE", "SHELVED", shelved,
	shutOff, "SOFT_DELETED", suspended, unknown, verifyResize,
}

// errDeleted refuses a query for deleted servers. An empty list would say that none was deleted.
var errDeleted = cloud.Bad("scstore does not keep deleted servers. scstore events --kind openstack lists their deletions.")

// statusTest is serverTest for status. Before the microversion 2.38, Nova matches nothing with one that it does not know.
func statusTest(c *cloud.Call, values []string) (func(*instance) bool, error) {
	values = seq.Map(values, strings.ToUpper)
	if !slices.ContainsFunc(values, func(status string) bool { return status != "DELETED" }) {
		return nil, errDeleted
	} else if c.Minor >= 38 && !slices.ContainsFunc(values, func(status string) bool { return slices.Contains(novaStatuses, status) }) {
		return nil, cloud.Bad("Invalid status value. It is one of %s.", strings.Join(novaStatuses, ", "))
	}
	return func(s *instance) bool { return slices.Contains(values, s.status()) }, nil
}

// serverTest returns the test of one parameter.
func serverTest(c *cloud.Call, name string, values []string) (func(*instance) bool, error) {
	last, of, form := values[len(values)-1], serverValues[name], reflect.TypeFor[string]()
	re, err := regexp.Compile(last)
	if err != nil || len(last) > cloud.MaxText {
		re = regexp.MustCompile(regexp.QuoteMeta(strings.ToValidUTF8(last, "")))
	}
	switch {
	case slices.Contains(cloud.ByTags, name):
		tags := strings.Split(strings.Join(values, ","), ",")
		return func(s *instance) bool { return cloud.MatchesTags(name, tags, s.Tags) }, nil
	case name == "ip":
		return func(s *instance) bool {
			return slices.ContainsFunc(s.cards, func(k attachedPort) bool { return re.MatchString(k.Address.String()) })
		}, nil
	case name == "deleted":
		deleted, err := c.Truth(name, false)
		if deleted {
			err = errDeleted
		}
		return func(*instance) bool { return true }, err
	case !knowsOfServers(c, name) && cloud.Unset(values):
		return func(*instance) bool { return true }, nil
	case !knowsOfServers(c, name):
		return nil, cloud.UnknownFilter(name)
	case slices.Contains(byPattern, name):
		return func(s *instance) bool { return re.MatchString(of(s)) }, nil
	case name == "status":
		return statusTest(c, values)
	case name == "locked":
		form = reflect.TypeFor[bool]()
	case name == "flavor", name == "image": // may be links
		values = seq.Map(values, path.Base)
	}
	t, err := cloud.TestOf(cloud.Nova, name, form, values)
	return func(s *instance) bool { return t(of(s)) }, err
}

// sortServers applies the order of a query to a list in which the newest is first.
func sortServers(c *cloud.Call, list []*instance) error {
	order, err := c.SortKeys(cloud.Bind(c, knowsOfServers))
	for _, by := range slices.Backward(order) {
		of := serverValues[by.Name]
		slices.SortStableFunc(list, func(a, b *instance) int {
			if by.Down {
				a, b = b, a
			}
			return cmp.Compare(of(a), of(b))
		})
	}
	return err
}
