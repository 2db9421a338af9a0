package show

import (
	"fmt"

	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// Rebuilds describes the progress of a host's rebuilds.
func Rebuilds(r *api.Rebuilds) string {
	text := fmt.Sprintf("fetching %s, %s of %s", plural.Phrase(r.Running, "copy", "copies"), Size(r.DoneBytes), Size(r.TotalBytes))
	if r.Waiting > 0 {
		text += fmt.Sprintf("; %d more to come", r.Waiting)
	}
	return text
}
