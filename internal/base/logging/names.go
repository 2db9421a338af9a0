package logging

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// idDigits is the length of the id of a volume, a VM or a host, in hexadecimal digits.
	idDigits = 32
	// idSuffix ends the key of an attribute with an id.
	idSuffix = "_id"
	// maxNames limits each of the two generations of remembered names.
	maxNames = 4096
	// routineAge is for how long debug lines use a name without looking it up again.
	routineAge = time.Second
)

// names finds the names for ids. It remembers them, because the last lines about a volume come after its name is gone.
type names struct {
	find atomic.Pointer[func(id string) string]

	mu           sync.Mutex
	newer, older map[string]sighting
}

type sighting struct {
	name string
	at   time.Time
}

// explain turns volume=ID into volume=NAME volume_id=ID. Within a longer text, an ID becomes NAME (ID).
func (n *names) explain(attr slog.Attr, now time.Time, routine bool) []slog.Attr {
	kind := attr.Value.Kind()
	if kind != slog.KindString && kind != slog.KindAny {
		return []slog.Attr{attr}
	}
	text := attr.Value.String()
	if isID(text) {
		name := n.of(text, now, routine) // also for a line that has the name already, so that it is remembered
		if name != "" && !strings.HasSuffix(attr.Key, idSuffix) {
			return []slog.Attr{slog.String(attr.Key, name), slog.String(attr.Key+idSuffix, text)}
		}
		return []slog.Attr{attr}
	}
	explained := replaceIDs(text, func(id string) string {
		if name := n.of(id, now, routine); name != "" {
			return fmt.Sprintf("%s (%s)", name, id)
		}
		return id
	})
	if explained != text {
		attr = slog.String(attr.Key, explained)
	}
	return []slog.Attr{attr}
}

// of returns the present name for an id, or else the last one that was seen, or "".
func (n *names) of(id string, now time.Time, routine bool) string {
	last := n.recall(id)
	find := n.find.Load()
	if find == nil || routine && last.name != "" && now.Sub(last.at) < routineAge {
		return last.name
	}
	name := (*find)(id)
	if name == "" {
		return last.name
	}
	n.remember(strings.Clone(id), sighting{name, now})
	return name
}

func (n *names) recall(id string) sighting {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s, known := n.newer[id]; known {
		return s
	}
	return n.older[id]
}

func (n *names) remember(id string, s sighting) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.newer == nil || len(n.newer) >= maxNames {
		n.older = n.newer
		n.newer = map[string]sighting{}
	}
	n.newer[id] = s
}

func isID(word string) bool {
	return len(word) == idDigits && strings.Trim(word, "0123456789abcdef") == ""
}

// replaceIDs replaces the words of a text that are ids. A part of a path is no word, so paths stay usable.
func replaceIDs(text string, replace func(id string) string) string {
	if len(text) < idDigits {
		return text
	}
	var out strings.Builder
	for text != "" {
		end := strings.IndexAny(text, " \n:,;()[]{}=")
		if end < 0 {
			end = len(text)
		}
		word := text[:max(end, 1)]
		text = text[len(word):]
		if isID(word) {
			word = replace(word)
		}
		out.WriteString(word)
	}
	return out.String()
}
