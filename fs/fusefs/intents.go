package fusefs

import (
	"context"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/ledger"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/receipt"
)

// Most requests can be carried out twice, because no program has seen the first result. The others record an intent before
// they act (I5). If a change of the tree goes through a log, its receipt tells the next process whether it has taken effect.
// Otherwise the intent and the tree tell: no other host changes such a tree, and the kernel keeps the folders or files of a
// request locked until the reply.

// intent is what a request has found or chosen before it acted.
type intent struct {
	Inode   ID    // that it creates, or that had the name; zero if none had
	Offset  int64 // of an append
	Existed bool  // the extended attribute did
}

// redeemer is a ResumableTree that gives receipts for its changes.
type redeemer interface {
	Redeem(context.Context, receipt.Receipt) (receipt.Outcome, error)
}

// intents has those of the unanswered requests. A crash right after a reply leaves one that stays until the mount ends.
type intents struct {
	ledger *ledger.Ledger

	mu       sync.Mutex
	open     map[uint64]intent          // by request
	receipts map[uint64]receipt.Receipt // likewise
}

func (t *intents) load(records ledger.Records) (err error) {
	if t.open, err = ledger.Structs[intent](records, ledger.Intent); err != nil {
		return err
	}
	t.receipts, err = ledger.Structs[receipt.Receipt](records, ledger.Receipt)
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

func (t *intents) receiptOf(request uint64) (receipt.Receipt, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found, ok := t.receipts[request]
	return found, ok
}

func (t *intents) keep(request uint64, r receipt.Receipt) error {
	t.mu.Lock()
	t.receipts[request] = r
	t.mu.Unlock()
	return t.ledger.PutStruct(ledger.Key{Kind: ledger.Receipt, Number: request}, &r)
}

func (t *intents) end(request uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.open[request]; ok {
		delete(t.open, request)
		t.ledger.Delete(ledger.Key{Kind: ledger.Intent, Number: request})
	}
	if _, ok := t.receipts[request]; ok {
		delete(t.receipts, request)
		t.ledger.Delete(ledger.Key{Kind: ledger.Receipt, Number: request})
	}
}

// treeChange is a change of the tree that must take effect only once.
type treeChange struct {
	plan  func() intent
	apply func(context.Context, intent) error
	// shows reports whether the tree shows the effect of an earlier process's intent.
	shows func(intent) (bool, error)
}

// once makes a change, unless an earlier process has made it for the same request. Then it returns the intent of that one.
func (m *mount) once(in *fuse.InHeader, c treeChange) (earlier *intent, err error) {
	if m.resumable == nil {
		return nil, c.apply(m.ctx, intent{})
	}
	request := connection.RequestID(in.Unique)
	if found, begun := m.intents.get(request); begun {
		if applied, err := m.wasApplied(request, found, c); applied || err != nil {
			return &found, err
		}
	}
	keep := func(r receipt.Receipt) error { return m.intents.keep(request, r) }
	if err := keep(receipt.Receipt{}); err != nil { // first, because an intent without any is one of release 0.5
		return nil, err
	}
	planned := c.plan()
	if err := m.intents.put(request, planned); err != nil {
		return nil, err
	}
	defer failpoint.Hit("mount:changed")
	return nil, c.apply(receipt.With(m.ctx, keep), planned)
}

// wasApplied reports whether an earlier process has carried out its intent. If not, that never takes effect.
func (m *mount) wasApplied(request uint64, earlier intent, c treeChange) (bool, error) {
	r, kept := m.intents.receiptOf(request)
	if log, gives := m.resumable.(redeemer); kept && gives {
		if outcome, err := log.Redeem(m.ctx, r); outcome != receipt.Unknown || err != nil {
			return outcome == receipt.Applied, err
		}
	}
	if err := m.resumable.Barrier(m.ctx); err != nil {
		return false, err
	}
	return c.shows(earlier)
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
