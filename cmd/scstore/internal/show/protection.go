package show

import (
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

// IfLost prints the verdicts on the loss of an owner. Its host gets a line of its own if that differs from its site.
func IfLost(line func(key, format string, args ...any), v *api.IfLost) {
	switch {
	case v == nil:
		return
	case v.Host.Text == v.Site.Text:
		line("if lost now", "%s", v.Site.Text)
	default:
		line("if lost now", "with site %s: %s", v.Site.Lost, v.Site.Text)
		line("if lost now", "host %s alone: %s", v.Host.Lost, v.Host.Text)
	}
	if v.Shortfall != "" {
		line("problem", "it is not as safe as its placement says: %s", v.Shortfall)
	}
}

// Drill describes the verdict of a drill in one line.
func Drill(v api.DrillVerdict) string {
	if !v.Passed {
		return strings.TrimSuffix("failed at "+v.Host, " at ") + ": " + v.Failure
	}
	data := "of an unknown age"
	if point, err := time.Parse(time.RFC3339, v.Point); err == nil {
		data = "of " + point.Local().Format(MomentLayout)
	} else if v.DataAgeMs != nil {
		data = fmt.Sprintf("that were %.1f s behind", float64(*v.DataAgeMs)/1000)
	}
	return fmt.Sprintf("passed at %s: it answered after %.1f s, with data %s", v.Host, float64(v.BootMs)/1000, data)
}

// CopyState describes the state of a copy.
func CopyState(c api.CopyInfo) string {
	var words []string
	if c.Owner {
		words = append(words, "owner")
	}
	switch {
	case c.Silent:
		words = append(words, "does not answer")
	case c.Current:
		words = append(words, "current")
	}
	if c.Leftover {
		words = append(words, "left over, not updated")
	}
	switch {
	case c.Lazy:
		words = append(words, lazyState(c)...)
	case c.Partial != (scstore.Position{}):
		words = append(words, fmt.Sprintf("knows %s and fetches blocks on read", c.Partial))
	}
	if len(words) == 0 {
		return ""
	}
	return ", " + strings.Join(words, ", ")
}

// lazyState describes the state of a lazy copy.
func lazyState(c api.CopyInfo) []string {
	words := []string{"lazy"}
	if c.Position != (scstore.Position{}) && c.Partial != (scstore.Position{}) {
		words = append(words, fmt.Sprintf("complete at %s", c.Position))
	}
	m := c.Map
	switch {
	case m == nil:
		return words
	case m.Unknown != "":
		return append(words, m.Unknown)
	case m.BehindMs > 0:
		words = append(words, "behind for "+Milliseconds(m.BehindMs))
	default:
		words = append(words, "knows the newest position")
	}
	return append(words, fmt.Sprintf("%s are there and %s are fetched on read", Size(m.HereBytes), Size(m.MissingBytes)))
}
