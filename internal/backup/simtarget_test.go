package backup

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/internal/backup/target"
	"scstore/internal/backup/target/targettest"
)

// faults say how a hostile target misbehaves during one step. The zero value is a target that works.
type faults struct {
	shortListings, emptyListings float64       // the chance of each listing
	lyingAbout                   string        // only listings whose prefix has this beginning are short or empty
	staleFor                     time.Duration // listings show the state of that long ago
	failures                     float64       // the chance of each request to fail, before or after its effect
	awayFrom, awayUntil          time.Time     // an empty folder stands in for the target meanwhile
	full                         bool
	deletesDenied                bool
	deletesIgnored               bool
	versionsUnlisted             bool // it lists only the current objects
}

func (f faults) String() string {
	return fmt.Sprintf("listings of %q short %v, empty %v, stale for %v; failures %v; away from %s for %v; full %v; deletes denied %v, ignored %v", f.lyingAbout,
		f.shortListings, f.emptyListings, f.staleFor, f.failures, f.awayFrom.Format("05.000"), f.awayUntil.Sub(f.awayFrom),
		f.full, f.deletesDenied, f.deletesIgnored) +
		fmt.Sprint("; versions unlisted ", f.versionsUnlisted)
}

// version is what one Put has stored.
type version struct {
	id               string
	content          []byte
	stored, deleted  time.Time // by the true clock
	modified, locked time.Time
}

// objects has all versions that were ever stored under each name, the oldest first.
type objects map[string][]*version

func (os objects) at(name string, t time.Time) (list []*version) {
	for _, v := range os[name] {
		if !v.stored.After(t) && (v.deleted.IsZero() || v.deleted.After(t)) {
			list = append(list, v)
		}
	}
	return list
}

func (os objects) find(o target.Object) *version {
	for _, v := range slices.Backward(os.at(o.Name, time.Now())) {
		if cmp.Or(o.Version, v.id) == v.id {
			return v
		}
	}
	return nil
}

// hostileTarget is a target in memory. The fate and the duration of a request follow from the seed, from the request, and from
// how often it was made before. So they do not depend on the order in which goroutines are scheduled.
type hostileTarget struct {
	seed     uint64
	versions bool
	dialect  targettest.Dialect // in which it lists versions
	fail     func(format string, args ...any)
	// deleting is called before objects of the target are deleted, and stored after one has been stored there.
	deleting func(by *client, names []string)
	stored   func(by *client, name string)

	mu         sync.Mutex
	faults     faults
	clockAhead time.Duration
	url        string
	objects    objects
	former     objects // at any other URL
	standIn    objects
	requests   map[string]uint64
	changes    uint64 // a hash of all changes and their times
	puts       int
}

func newHostileTarget(seed uint64, versions bool) *hostileTarget {
	return &hostileTarget{
		seed: seed, versions: versions, url: "s3://bucket", objects: objects{}, standIn: objects{}, requests: map[string]uint64{},
	}
}

func (h *hostileTarget) set(f faults) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults, h.standIn = f, objects{}
}

// names returns the names of all objects that have a version now.
func (h *hostileTarget) names(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.objects)), func(name string) bool { return !strings.HasPrefix(name, prefix) || !h.has(name) })
}

func (h *hostileTarget) has(name string) bool {
	return h.objects.find(target.Object{Name: name}) != nil
}

func hashOf(parts ...any) uint64 {
	hash := fnv.New64a()
	fmt.Fprint(hash, parts...)
	return hash.Sum64()
}

// client is the target.Store of one process. That of the model has no process, takes no time, and meets no fault.
type client struct {
	*hostileTarget
	process   *process
	location  string // the URL that its process has given
	shortfall error
}

var errInjected = fmt.Errorf("an injected failure: %w", scstore.ErrUnreachable)

// request waits for the duration of a request, and then lets it take effect unless it fails.
func (c *client) request(ctx context.Context, what string, effect func(objects, faults, *rand.Rand) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	random := rand.New(rand.NewPCG(c.seed, 0))
	if c.process != nil {
		if !sleep(ctx, time.Nanosecond) { // a request that is cancelled in the instant in which it begins never counts
			return context.Cause(ctx)
		}
		key := c.process.name + what
		c.mu.Lock()
		c.requests[key]++
		random = rand.New(rand.NewPCG(c.seed, hashOf(key, c.requests[key])))
		c.mu.Unlock()
		if !sleep(ctx, time.Millisecond+time.Duration(random.Int64N(int64(20*time.Millisecond)))) {
			return context.Cause(ctx)
		} else if c.process.dead() {
			return errKilled
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f, in := c.faults, c.objects
	if c.process == nil {
		f = faults{}
	} else if c.location != c.url {
		in = c.former
	} else if now := time.Now(); now.After(f.awayFrom) && now.Before(f.awayUntil) {
		in = c.standIn
	}
	fails := random.Float64() < f.failures
	if fails && random.IntN(2) == 0 {
		return errInjected
	} else if err := effect(in, f, random); !fails {
		return err
	}
	return errInjected
}

// away reports whether a request has reached the stand-in.
func (c *client) away(f faults) bool {
	return time.Now().After(f.awayFrom) && time.Now().Before(f.awayUntil)
}

func (c *client) Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error {
	return c.request(ctx, "put "+name, func(in objects, f faults, _ *rand.Rand) error {
		if f.full {
			return fmt.Errorf("the target is full: %w", scstore.ErrNoSpace)
		}
		now := time.Now()
		c.puts++
		v := &version{content: slices.Clone(content), stored: now, modified: now.Add(c.clockAhead), locked: lockedUntil}
		if c.versions {
			v.id = fmt.Sprint(c.puts)
		} else if old := in.find(target.Object{Name: name}); old != nil {
			old.deleted = now
		}
		in[name] = append(in[name], v)
		c.changes = hashOf(c.changes, "put", name, now.UnixNano())
		if !c.away(f) {
			c.stored(c, name)
		}
		return nil
	})
}

func (c *client) Get(ctx context.Context, o target.Object, offset, length int64) (content []byte, err error) {
	err = c.request(ctx, fmt.Sprint("get ", o.Name, offset), func(in objects, _ faults, _ *rand.Rand) error {
		v := in.find(o)
		if v == nil {
			return scstore.ErrNotFound
		}
		size := int64(len(v.content))
		content = slices.Clone(v.content[min(offset, size):min(offset+length, size)])
		return nil
	})
	if err != nil {
		return nil, err
	}
	return content, nil
}

// listAll returns the objects with a prefix, also those in folders below it.
func (c *client) listAll(ctx context.Context, prefix string) (list []target.Object, err error) {
	err = c.request(ctx, "list "+prefix, func(in objects, f faults, random *rand.Rand) error {
		for name := range in {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			versions := in.at(name, time.Now().Add(-f.staleFor))
			for i, v := range versions {
				list = append(list, target.Object{Name: name, Version: v.id, Bytes: int64(len(v.content)), Modified: v.modified, Replaced: i < len(versions)-1})
			}
		}
		slices.SortStableFunc(list, func(a, b target.Object) int { return strings.Compare(a.Name, b.Name) })
		switch {
		case !strings.HasPrefix(prefix, f.lyingAbout):
		case random.Float64() < f.emptyListings:
			list = nil
		case random.Float64() < f.shortListings:
			list = list[:random.IntN(len(list)+1)]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

func (c *client) List(ctx context.Context, prefix string) ([]target.Object, error) {
	list, err := c.listAll(ctx, prefix)
	if err == nil && c.versions && c.process != nil {
		return c.listInDialect(ctx, prefix, list)
	}
	return slices.DeleteFunc(list, func(o target.Object) bool { return strings.Contains(o.Name[len(prefix):], "/") }), err
}

func (c *client) Folders(ctx context.Context, folder string) (names []string, _ error) {
	list, err := c.listAll(ctx, folder)
	for _, o := range list {
		if name, _, isFolder := strings.Cut(o.Name[len(folder):], "/"); isFolder {
			names = append(names, path.Base(name))
		}
	}
	return slices.Compact(names), err
}

func (c *client) Remove(ctx context.Context, list []target.Object) (locked []target.Object, err error) {
	if len(list) == 0 {
		return nil, nil
	} else if c.versions && slices.ContainsFunc(list, func(o target.Object) bool { return o.Version == "" }) {
		return c.bucketWith(nil).Remove(ctx, list)
	}
	err = c.request(ctx, "remove "+list[0].Name, func(in objects, f faults, random *rand.Rand) error {
		if f.deletesDenied {
			return fmt.Errorf("no deletes: %w", scstore.ErrDenied)
		} else if f.deletesIgnored {
			return nil
		}
		var outcome error
		if random.Float64() < f.failures {
			list, outcome = list[:random.IntN(len(list))], errInjected
		}
		var doomed []*version
		var names []string
		for _, o := range list {
			if v := in.find(o); v != nil && v.locked.After(time.Now()) {
				locked = append(locked, o)
			} else if v != nil {
				doomed, names = append(doomed, v), append(names, o.Name)
			}
		}
		if !c.away(f) {
			c.deleting(c, names)
		}
		for _, v := range doomed {
			v.deleted = time.Now()
		}
		c.changes = hashOf(c.changes, "remove", names, time.Now().UnixNano())
		return outcome
	})
	return locked, err
}

func (c *client) Lock(ctx context.Context, o target.Object, until time.Time) error {
	return c.request(ctx, "lock "+o.Name+o.Version, func(in objects, _ faults, _ *rand.Rand) error {
		v := in.find(o)
		if v == nil {
			return scstore.ErrNotFound
		} else if until.After(v.locked) {
			v.locked = until
		}
		return nil
	})
}

func (c *client) Inspect(context.Context) (target.Traits, error) {
	return target.Traits{Versions: c.versions, CanLock: c.versions}, nil
}

func (*client) Close() {}
