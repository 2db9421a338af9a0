package volumes

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/propagate/quicnet"
)

// Owners brings commands to the hosts that own their volumes.
type Owners struct {
	*state
	records *records
	names   *Names

	// commands is held shared by each command at the owner. A change of group in the background would make it fail, and
	// so holds it alone. That never waits for it, so commands may nest.
	commands sync.RWMutex
}

// atOwner is peers.AtOwner for a command for a volume. Only the owner waits for the latest decisions of the cluster,
// in here. The command does not wait for a volume that keeps moving.
//
// Errors: ErrUnreachable, ErrRemoved and ErrBusy (nothing was done), ErrIndeterminate, and those of the
// owner.
func atOwner[T any](ctx context.Context, o *Owners, name string, there func(peers.Host) (T, error), here func(context.Context) (T, error)) (T, error) {
	find := func(ctx context.Context, outdated bool) (ask func() (T, error), err error) {
		if outdated {
			if ctx, err = o.names.Ready(ctx, name); err != nil {
				return nil, err
			}
		}
		if owned, elsewhere := o.elsewhere(name); elsewhere {
			ask = func() (out T, err error) {
				err = o.ask(ctx, owned, func(owner peers.Host) (err error) {
					out, err = there(owner)
					return err
				})
				return out, err
			}
		}
		return ask, nil
	}
	moves := scstore.Hint(fmt.Errorf("%q keeps changing its owner: %w", name, scstore.ErrBusy), "try again")
	undisturbed := func(ctx context.Context) (T, error) {
		o.commands.RLock()
		defer o.commands.RUnlock()
		return here(ctx)
	}
	return peers.AtOwner(ctx, peers.Call[T]{Find: find, Here: undisturbed, GiveUp: moves})
}

// elsewhere returns the volume to which a name belongs, if another host owns it.
func (o *Owners) elsewhere(name string) (e entry, yes bool) {
	volume, _, _ := o.names.cut(name)
	e, known, err := o.records.resolve(volume)
	_, branch := e.branch(name)
	return e, err == nil && known && !branch && o.ownedElsewhere(place{entry: e}) && e.Holder != "" && !o.removed(e.Holder)
}

// mustOwn returns an error for a volume that another host owns now. Errors: ErrFenced, ErrRemoved.
func (o *Owners) mustOwn(p place) error {
	if !o.ownedElsewhere(p) || p.Holder == "" {
		return nil
	}
	name := o.Log.HostName(p.Holder)
	if o.removed(p.Holder) {
		return ownerError(p.Name, name, fmt.Errorf("host %s: %w", name, scstore.ErrRemoved))
	}
	return fmt.Errorf("%q is written by host %s now: %w", p.Name, name, scstore.ErrFenced)
}

// mustStay is mustOwn for a change that is not possible while a move is announced. Errors: also ErrBusy.
func (o *Owners) mustStay(p place) error {
	if err := o.mustOwn(p); err != nil {
		return err
	}
	return o.checkNotAnnounced(p.entry)
}

// ask asks the owner of a volume. Afterwards the user's next command here sees the changes.
func (o *Owners) ask(ctx context.Context, e entry, f func(peers.Host) error) error {
	err := o.Hosts.Ask(ctx, e.Holder, e.group, f)
	if err == nil {
		return nil
	}
	if e.Name == "" { // a file that is known by its id
		e.Name = o.records.pathOf(e.ID)
	}
	return ownerError(e.Name, o.Log.HostName(e.Holder), err)
}

// AskOwner is that of lifecycle.Hosts.
func (o *Owners) AskOwner(ctx context.Context, owner meta.HostID, volume scstore.VolumeID, g meta.GroupID, f func(api.VMHost) error) error {
	return o.ask(ctx, entry{ID: volume, Holder: owner, group: g}, func(host peers.Host) error { return f(host) })
}

// ownerError explains the failure of a call that was passed on to a volume's owner.
func ownerError(volume, owner string, err error) error {
	promote := "scstore volume promote --to SITE " + shell.Operand(volume)
	said := fmt.Errorf("host %s, which writes %q: %w", owner, volume, err)
	switch peers.OutcomeOf(err) {
	case quicnet.OutcomeGone:
		return scstore.Hint(said, "start that host, or give the volume to another one: %s", promote)
	case quicnet.OutcomeRemoved:
		return scstore.Hint(fmt.Errorf("the host that writes %q: %w", volume, err), "give the volume to another host: %s", promote)
	case quicnet.OutcomeUndecided:
		return scstore.Hint(said, "check the result with scstore volume info %s", shell.Operand(volume))
	case quicnet.OutcomeAnswered, quicnet.OutcomeRefused, quicnet.OutcomeBusy:
	}
	if hint, ok := errors.AsType[*scstore.HintError](err); ok {
		return &scstore.HintError{Err: said, Hint: hint.Hint}
	}
	return said
}
