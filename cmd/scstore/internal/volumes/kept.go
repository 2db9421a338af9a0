package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// keptBecause explains the reasons of api.KeptFor.
var keptBecause = map[string]string{
	"owner":         "this host writes the volume",
	"branch":        "writes under a lost fence need it",
	"snapshot":      "a snapshot names it",
	"history":       "it is a restore point",
	"backup":        "the next backup sends the changes since then",
	"clone":         "a clone or a branch is based on it",
	"placement":     "the placement wants a copy here",
	"request":       "a command or a VM has asked for it, or no other host that stays has a copy",
	"hand-off":      "a move needs it",
	"moment":        "all disks of the VM have it in common",
	"reader":        "it is being read at HOST",
	"transfer":      "a transfer at HOST needs it",
	"reported":      "other hosts rely on it",
	"follower":      "the copy at HOST continues from there",
	"absent-host":   "HOST was using it, and does not answer",
	"unplaced-copy": "it makes a move to this host quick, although no placement wants a complete copy here",
	"cache":         "blocks that were read are cached",
}

// describeKept says which positions a host keeps for one reason, and whether they stay when space is short.
func describeKept(k api.KeptFor) string {
	what := k.Newest.String()
	if k.Newest == (scstore.Position{}) {
		what = "its data"
	}
	if k.Positions > 1 {
		what += fmt.Sprintf(" and %d older", k.Positions-1)
	}
	if !k.Whole {
		what += " as an index without its blocks"
	}
	host := "this host"
	if k.Host != "" {
		host = "host " + k.Host
	}
	fate := map[string]string{"cache": "; evicted first when space is short", "spare": "; given up when space is short"}[k.Priority]
	return what + ": " + strings.Replace(cmp.Or(keptBecause[k.Reason], k.Reason), "HOST", host, 1) + fate
}

// keptCell lists the reasons of a volume for a table.
func keptCell(list []api.KeptFor) string {
	var words []string
	for _, k := range list {
		word := k.Reason
		if k.Host != "" {
			word += ":" + k.Host
		}
		if !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	return cmp.Or(strings.Join(words, ","), "-")
}
