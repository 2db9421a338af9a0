package fusefs

import (
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/ledger"
	"scstore/internal/base/failpoint"
)

// Most requests can be carried out twice, because no program has seen the first result. The others record an intent before
// they act (I5). The kernel keeps their folders or files locked until the reply, so the next process can tell from the intent
// and the tree whether they have taken effect.

// intent is what a request has found or chosen before it acted.
type intent struct {
	Inode   ID    // that it creates, or that had the name; zero if none had
	Offset  int64 // of an append
	Existed bool  // the extended attribute did
}

// intents has those of the unanswered requests. A crash right after a reply leaves one that stays until the mount ends.
type intents struct {
	ledger *ledger.Ledger

	mu   sync.Mutex
	open map[uint64]intent // by request
}

func (t *intents) load(records ledger.Records) (err error) {
	t.open, err = ledger.Structs[intent](records, ledger.Intent)
	return err
}

func (t *intents) get(request uint64) (intent, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found, ok := t.open[request]
	return found, ok
}

func (t *intents) put(request uint64, planned intent) error {
	t.mu.Lock()
	t.open[request] = planned
	t.mu.Unlock()
	err := t.ledger.PutStruct(ledger.Key{Kind: ledger.Intent, Number: request}, &planned)
	failpoint.Hit("mount:intended")
	return err
}

func (t *intents) end(request uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.open[request]; ok {
		delete(t.open, request)
		t.ledger.Delete(ledger.Key{Kind: ledger.Intent, Number: request})
	}
}

// treeChange is a change of the tree that must take effect only once.
type treeChange struct {
	plan  func() intent
	apply func(intent) error
	// applied reports whether an earlier process has carried out its intent.
	applied func(intent) (bool, error)
}

// once makes a change, unless an earlier process has made it for the same request.
func (m *mount) once(in *fuse.InHeader, c treeChange) error {
	if m.resumable == nil {
		return c.apply(intent{})
	}
	request := connection.RequestID(in.Unique)
	if earlier, begun := m.intents.get(request); begun {
		if err := m.resumable.Barrier(m.ctx); err != nil {
			return err
		}
		if applied, err := c.applied(earlier); applied || err != nil {
			return err
		}
	}
	planned := c.plan()
	if err := m.intents.put(request, planned); err != nil {
		return err
	}
	defer failpoint.Hit("mount:changed")
	return c.apply(planned)
}

// appendOnce appends. If an earlier process has begun with that, it writes the same bytes to the same place.
func (m *mount) appendOnce(in *fuse.WriteIn, f ResumableFile, p []byte) error {
	request := connection.RequestID(in.Unique)
	if earlier, begun := m.intents.get(request); begun {
		return f.WriteAt(m.ctx, p, earlier.Offset)
	}
	defer failpoint.Hit("mount:changed")
	return f.AppendNoted(m.ctx, p, int64(in.Offset), func(at int64) error { return m.intents.put(request, intent{Offset: at}) })
}

// named returns the inode that has a name, or zero.
func (m *mount) named(folder ID, name string) (ID, error) {
	a, err := m.tree.Lookup(m.ctx, folder, name)
	if isGone(err) {
		return ID{}, nil
	}
	return a.ID, err
}

// planName returns the treeChange.plan that records which inode has a name.
func (m *mount) planName(folder ID, name string) func() intent {
	return func() intent {
		id, _ := m.named(folder, name) // the change itself returns the error
		return intent{Inode: id}
	}
}

func isGone(err error) bool {
	errno := errnoOf(err)
	return errno == syscall.ENOENT || errno == syscall.ESTALE
}
