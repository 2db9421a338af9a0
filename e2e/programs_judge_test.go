package e2e_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

// The judge of TestPrograms_GetWhatTheyWereTold knows the calls of one folder with their answers and times, the folder's mode, and when
// the test has cut the power or promoted something. It never asks a host.

const forever = time.Duration(math.MaxInt64)

// period is a time since the start of a seed.
type period struct{ begun, ended time.Duration }

// toldCall is a call with what the kernel has told the program.
type toldCall struct {
	fileCall
	period
	Number int64
	Error  string
	Inode  uint64 // that it has opened; 0 if none
	Found  int64  // the number of the call whose bytes it has read; 0: zeros or nothing; -1: a mixture
}

func (c *toldCall) String() string {
	return fmt.Sprintf("call %d (%s %s at %s %s, inode %x, %v to %v, found %d %s)", c.Number, c.Kind, c.Name, c.Site, c.Way,
		c.Inode, c.begun.Round(time.Millisecond), c.ended.Round(time.Millisecond), c.Found, c.Error)
}

// effect returns when a call may have taken effect. One that has failed may still do so.
func (c *toldCall) effect() period {
	if c.Error != "" {
		return period{c.begun, forever}
	}
	return c.period
}

// refused reports whether a call on a name is known to have had no effect.
func (c *toldCall) refused() bool { return c.Error == "ENOENT" || c.Error == "EEXIST" }

// folderHistory is all that the judge knows.
type folderHistory struct {
	sync      bool
	calls     []*toldCall
	powerCuts []period
	promotes  []period
}

// binds reports whether what a call has written or read must still be there, or be overwritten, at a later time.
func (h *folderHistory) binds(c *toldCall, at time.Duration) bool {
	since := func(losses []period) bool {
		return slices.ContainsFunc(losses, func(loss period) bool { return loss.ended > c.begun && loss.begun < at })
	}
	durable := c.Way != ""
	return c.Error == "" && (durable || !since(h.powerCuts)) && (durable && h.sync || !since(h.promotes))
}

// sourcesOf returns when the bytes that a read has found may have been written.
func (h *folderHistory) sourcesOf(read *toldCall) (sources []period) {
	if read.Found == 0 {
		sources = append(sources, period{})
	}
	for _, c := range h.calls {
		switch {
		case c.begun > read.ended || c.Inode != read.Inode && c.Inode != 0:
		case c.writes() && c.Number == read.Found:
			sources = append(sources, c.effect())
		case c.Kind == "rewrite" && read.Found == 0: // it empties the file first
			sources = append(sources, c.effect())
		}
	}
	return sources
}

// overwrittenBy returns a call that has ended the bytes of a source before a read began, or nil.
func (h *folderHistory) overwrittenBy(source period, read *toldCall) *toldCall {
	for _, c := range h.calls {
		other := c.writes() && c.Number != read.Found || c.Kind == "read" && c.Found != read.Found
		after := c.begun > source.ended || c.Kind == "rewrite" && c.period == source
		if other && after && c.Inode == read.Inode && c.ended < read.begun && h.binds(c, read.ended) {
			return c
		}
	}
	return nil
}

// wrongBytes describes the reads that have found what nobody has written, or what was overwritten.
func (h *folderHistory) wrongBytes() (found []string) {
	for _, read := range h.calls {
		if read.Kind != "read" || read.Error != "" {
			continue
		}
		var later *toldCall
		current := func(source period) bool { later = h.overwrittenBy(source, read); return later == nil }
		if !slices.ContainsFunc(h.sourcesOf(read), current) {
			found = append(found, fmt.Sprintf("%v has old or foreign bytes, after %v", read, later))
		}
	}
	return found
}

// missingNames describes the calls that have not found a file which their host had opened before, and which nobody has removed.
func (h *folderHistory) missingNames() (found []string) {
	for _, c := range h.calls {
		opened := func(o *toldCall) bool {
			return o.Name == c.Name && o.Site == c.Site && o.Error == "" && o.Inode != 0 && o.ended < c.begun
		}
		removes := func(o *toldCall) bool { return o.Name == c.Name && o.Kind == "remove" && o.begun < c.ended }
		if c.Error == "ENOENT" && slices.ContainsFunc(h.calls, opened) && !slices.ContainsFunc(h.calls, removes) {
			found = append(found, fmt.Sprintf("%v misses a name", c))
		}
	}
	return found
}

// wrongName describes how a read after all other calls contradicts those that gave and took its name; empty if it does not.
func (h *folderHistory) wrongName(last *toldCall) string {
	var namings []*toldCall
	for _, c := range h.calls {
		if c.Name == last.Name && slices.Contains([]string{"create", "replace", "remove"}, c.Kind) {
			namings = append(namings, c)
		}
	}
	endedBy := func(p period) bool {
		return slices.ContainsFunc(namings, func(c *toldCall) bool { return c.Error == "" && c.begun > p.ended })
	}
	explains := func(c *toldCall) bool {
		gives := c.Kind != "remove" && last.Error == "" && (c.Inode == last.Inode || c.Inode == 0)
		return (gives || c.Kind == "remove" && last.Error != "") && !endedBy(c.effect())
	}
	if slices.ContainsFunc(namings, explains) || last.Error != "" && !endedBy(period{}) {
		return ""
	}
	return fmt.Sprintf("%v contradicts %v", last, namings)
}

// wrongCount describes how the calls that made and removed a name do not add up to whether it exists; empty if they do.
func (h *folderHistory) wrongCount(name string, exists bool) string {
	var calls []*toldCall
	least, most := 0, 0
	for _, c := range h.calls {
		if c.Name != name || c.refused() {
			continue
		}
		calls = append(calls, c)
		switch makes := c.Kind == "link" || c.Kind == "mkdir"; {
		case makes && c.Error == "":
			least, most = least+1, most+1
		case makes:
			most++
		case c.Error == "":
			least, most = least-1, most-1
		default:
			least--
		}
	}
	if n := map[bool]int{true: 1}[exists]; n < least || n > most {
		return fmt.Sprintf("%s exists: %v, after %v", name, exists, calls)
	}
	return ""
}

func TestPrograms_TheJudgeAllowsOnlyTheLossesOfThePlacement(t *testing.T) {
	t.Parallel()
	call := func(number int64, kind, way string, found int64) *toldCall {
		at := time.Duration(10 * number)
		return &toldCall{Kind: kind, Way: way, period: period{at, at + 1}, Number: number, Inode: 1, Found: found}
	}
	between := []period{{25, 26}}
	for name, c := range map[string]struct {
		folderHistory
		way   string
		wrong bool
	}{
		"no loss":                    {wrong: true},
		"unsynced, without power":    {folderHistory: folderHistory{powerCuts: between}},
		"synced, without power":      {folderHistory: folderHistory{powerCuts: between}, way: "fsync", wrong: true},
		"synced, promoted in async":  {folderHistory: folderHistory{promotes: between}, way: "fsync"},
		"synced, promoted in sync":   {folderHistory: folderHistory{promotes: between, sync: true}, way: "fsync", wrong: true},
		"unsynced, promoted in sync": {folderHistory: folderHistory{promotes: between, sync: true}},
	} {
		c.calls = []*toldCall{call(1, "write", "fsync", 0), call(2, "write", c.way, 0), call(3, "read", "", 1)}
		if found := c.wrongBytes(); len(found) > 0 != c.wrong {
			t.Errorf("%s: %q", name, found)
		}
		if c.calls = append(c.calls, call(4, "read", "", 2)); len(c.wrongBytes()) == 0 {
			t.Errorf("%s: lost bytes may come back", name)
		}
	}
}
