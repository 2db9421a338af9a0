package volumes

import (
	"fmt"
	"slices"
	"strings"

	"scstore/internal/api"
)

// usersColumn returns the last column of a table, with the tab before it. It is left out if nothing has a user.
func usersColumn(list []api.Volume) (heading string, cell func(api.Volume) string) {
	if !slices.ContainsFunc(list, func(v api.Volume) bool { return len(v.Users) > 0 }) {
		return "", func(api.Volume) string { return "" }
	}
	return "\tUSED BY", func(v api.Volume) string { return "\t" + usedBy(v) }
}

// usedBy names the first user of a volume for a table. It does not say that there is none while a host is silent.
func usedBy(v api.Volume) string {
	switch n := len(v.Users); {
	case n > 1:
		return fmt.Sprintf("%s and %d more", v.Users[0], n-1)
	case n == 1:
		return v.Users[0].String()
	case len(v.UsersUnknownAt) > 0:
		return "?"
	}
	return "-"
}

func printUsers(line func(key, format string, args ...any), v api.Volume) {
	for _, u := range v.Users {
		switch {
		case u.Kind == api.UserCD:
			line("used by", "%s, as its CD", u)
		case u.Kind == api.UserVM && u.State != "":
			line("used by", "%s, %s", u, u.State)
		case u.Writes:
			line("used by", "%s, which can write it", u)
		default:
			line("used by", "%s", u)
		}
	}
	if len(v.UsersUnknownAt) > 0 {
		line("used by", "unknown at %s", strings.Join(v.UsersUnknownAt, ", "))
	}
}
