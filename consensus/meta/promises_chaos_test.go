package meta_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

// promise draws an operation of meta.LevelPromises, or one that such an operation needs. Most are about the first three
// volumes, and about all volumes of their VM.
func (c *chaos) promise() meta.Op {
	n := byte(1 + c.pick(3))
	r, d := record(c.s, n), c.disk()
	switch c.pick(20) {
	case 0:
		return c.place(n)
	case 1, 2:
		return meta.SyncDisk{ID: volumeID(n), Fence: r.Fence, Disk: d, Synced: c.pick(4) > 0}
	case 3, 4:
		return boundOf(c.s, n, d, int64(c.pick(3))*4000)
	case 5, 6, 7:
		return momentOf(c.s, c.together(n)...)
	case 8:
		return []meta.Op{meta.MarkAway{Disk: d, Away: c.pick(3) == 0}, meta.Maintain{Disk: d, ForMs: int64(c.pick(2)) * 3000}}[c.pick(2)]
	case 9:
		return meta.AcceptLease{ID: volumeID(n), Fence: r.Fence, Revision: c.s.ProtectionOf(r.ID).Revision}
	case 10:
		vm, _ := c.s.VM(vmID(1))
		volumes := []byte{1, 2, 3}[:2+c.pick(2)]
		return []meta.Op{machine(1, volumes...), changed(vm.Revision, volumes...), meta.RemoveVM{ID: vmID(1)}}[c.pick(3)]
	case 11:
		return intent(c.fresh(), r.Holder, d, c.together(n)...)
	case 15:
		n = byte(1 + c.pick(8))
		return meta.Flatten{ID: volumeID(n), Fence: max(record(c.s, n).Fence, 1)}
	case 12, 13, 14:
		return c.succession(n, d)
	}
	o := meta.Ack{Disk: d, Seq: c.s.Reported(d) + 1}
	for _, each := range c.together(n) {
		at := []scstore.Position{record(c.s, each).Head, replicaAt(c.s, each, d).Next}[c.pick(2)]
		if at != zero && c.pick(6) > 0 {
			o.Items = append(o.Items, meta.AckItem{ID: volumeID(each), Position: at, Complete: true})
		}
	}
	return o
}

// gentle is op with fewer of the operations after which copies have to begin again.
func (c *chaos) gentle() meta.Op {
	for {
		switch op := c.op(); op.(type) {
		case meta.RemoveDisk, meta.Remove, meta.SetPlacement, meta.PlaceVolume, meta.Revoke, meta.TakeOver, meta.TakeOverIf, meta.RemoveVM, meta.Freeze:
			if c.pick(5) == 0 {
				return op
			}
		default:
			return op
		}
	}
}

func (c *chaos) together(n byte) (list []byte) {
	for _, id := range c.s.Together(volumeID(n)) {
		list = append(list, id[15])
	}
	return list
}

func (c *chaos) place(n byte) meta.Op {
	sites := [][]meta.SiteID{{siteA}, {siteB}, {siteB, siteC}, {siteA, siteB, siteC}}[c.pick(4)]
	o := withTerms(automatic(n, meta.ModeAsync, sites...), meta.PlacementTerms{Inherited: c.pick(2) == 0, Copies: uint8(c.pick(3))})
	switch c.pick(8) {
	case 0:
		o.Placement, o.Timing = meta.Placement{}, meta.Timing{}
	case 1:
		o.Terms.StandIn = c.site()
	case 2, 3:
		o.Placement.Mode = meta.ModeSync
	}
	return o
}

// succession takes a step of a hand-off or a takeover.
func (c *chaos) succession(n byte, to meta.DiskID) meta.Op {
	r := record(c.s, n)
	switch moves := c.s.Moves(); {
	case r.Phase == meta.PhaseRevoked:
		if sibling := record(c.s, c.together(n)[0]); sibling.Holder != "" {
			to = sibling.Holder
		}
		return meta.Succeed{ID: r.ID, Fence: r.Fence, Position: c.at(r.ID), Holder: to}
	case len(moves) > 0:
		o := meta.HandOff{ID: moves[0].ID, To: moves[0].To}
		for _, id := range moves[0].Volumes {
			r := record(c.s, id[15])
			o.Volumes = append(o.Volumes, meta.Handed{ID: id, Fence: r.Fence, Parent: r.Parent, Final: r.Head, Digest: r.Digest})
		}
		return o
	}
	return meta.TakeOverIf{ID: r.ID, Fence: r.Fence, N: c.s.Session(r.Holder), Words: c.s.DigestWords(r.ID)}
}

// pledges is a second record of what a state has promised.
type pledges struct {
	moments map[string]bool             // the heads at each SealMoment, by pairs of volumes
	bounded map[string]scstore.Position // what each copy with a bound had after the last command
	seen    map[string]int
}

func pair(a, b scstore.VolumeID, p, q scstore.Position) string { return fmt.Sprint(a, b, p, q) }

// follow returns an error if a state promises more than its history allows.
func (p *pledges) follow(s *meta.State, op meta.Op, code meta.Code) error {
	if o, ok := op.(meta.SealMoment); ok && code == meta.CodeOK {
		for _, a := range o.Volumes {
			for _, b := range o.Volumes {
				p.moments[pair(a.ID, b.ID, a.Position, b.Position)] = true
			}
		}
	}
	bounded := map[string]scstore.Position{}
	for _, r := range s.Records() {
		ids := s.Together(r.ID)
		for _, m := range s.Commons(r.ID) {
			p.seen["a moment at a copy"]++
			at := m.Positions[slices.Index(ids, r.ID)]
			if !p.moments[pair(ids[0], r.ID, m.Positions[0], at)] || s.LeftOut(r.ID, at) || !slices.Contains(s.CompleteHolders(r.ID, at), m.Disk) {
				return fmt.Errorf("%+v is no moment from which %v can continue", m, r.ID)
			}
		}
		if s.TermsOf(r.ID).StandIn != "" {
			p.seen["a stand-in"]++
		}
		for _, c := range s.Replicas(r.ID) {
			if key := fmt.Sprint(r.ID, c.Disk); c.WithinMs > 0 {
				p.seen["a bound"]++
				if bounded[key] = c.Complete; c.Complete.Compare(p.bounded[key]) < 0 {
					return fmt.Errorf("%+v of %v has gone back from %v, and has kept its bound", c, r.ID, p.bounded[key])
				}
			}
			if c.Synced {
				if p.seen["a copy in sync"]++; c.Disk == r.Holder || c.Complete == zero {
					return fmt.Errorf("flushes of %v wait for %+v", r.ID, c)
				}
			}
		}
	}
	p.bounded = bounded
	return nil
}

// promisesHistory applies random commands at two hosts, one of which restarts from its snapshot now and then.
func promisesHistory(t *testing.T, seed uint64, seen map[string]int) error {
	return historyFrom(t, sealedVM(t), (*chaos).gentle, seed, seen)
}

func historyFrom(t *testing.T, s *meta.State, draw func(*chaos) meta.Op, seed uint64, seen map[string]int) error {
	c := &chaos{pick: rand.New(rand.NewPCG(seed, 14)).IntN, s: s, peer: meta.NewGroup(3), promises: true, n: 100}
	addVolume(t, c.s, 3)
	made(t, c.s, meta.AdmitDisk{Disk: "disk-e", Site: siteB}, automatic(3, meta.ModeAsync+meta.Mode(seed%2), siteB))
	twin, p := reopen(t, c.s), pledges{moments: map[string]bool{}, seen: seen}
	for step := range 300 {
		op := draw(c)
		r := c.s.Apply(meta.Command{Op: op})
		if r.Code == meta.CodeOK {
			seen[fmt.Sprintf("%T", op)]++
		}
		err := c.s.Verify()
		if got := twin.Apply(meta.Command{Op: op}); !got.Equal(r) {
			err = fmt.Errorf("another host gets %+v", got)
		}
		if err == nil {
			err = p.follow(c.s, op, r.Code)
		}
		if err != nil {
			return fmt.Errorf("seed %d, step %d, after %T%+v, %v: %w", seed, step, op, op, r.Code, err)
		}
		if c.pick(400) == 0 {
			meta.Reincarnate(c.s, diskB)
			meta.Reincarnate(twin, diskB)
		}
		if c.pick(20) == 0 {
			if twin = reopen(t, twin); !bytes.Equal(twin.AppendTo(nil), c.s.AppendTo(nil)) {
				return fmt.Errorf("seed %d: the states differ after step %d", seed, step)
			}
		}
	}
	return nil
}

func TestChaos_PromisesHoldInEveryState(t *testing.T) {
	seen, first := map[string]int{}, testkit.Seed(t)
	for n := range testkit.Cases(30, uint64(modelChecks/4)) {
		if err := promisesHistory(t, first+n, seen); err != nil {
			t.Fatal(err)
		}
	}
	t.Log(seen["volumes.SealMoment"], "moments were sealed")
	for _, what := range []string{
		"a moment at a copy", "a stand-in", "a bound", "a copy in sync", "volumes.Place", "volumes.MarkAway", "volumes.Maintain", "meta.Expire",
		"volumes.HandOff", "volumes.TakeOverIf", "volumes.Succeed", "volumes.Freeze", "meta.RemoveDisk", "machines.ChangeVM",
	} {
		if seen[what] == 0 {
			t.Errorf("no history has %s", what)
		}
	}
}

// In this history a copy gives up its last position while it is fetching a moment, which another copy keeps for it.
func TestChaos_AMomentEndsWithTheCopyThatFetchesIt(t *testing.T) {
	if err := promisesHistory(t, 832621872, map[string]int{}); err != nil {
		t.Fatal(err)
	}
}

// In this history a branch asks for the id of a record that was forwarded to another group.
func TestChaos_ABranchCannotTakeTheIDOfAForwardedRecord(t *testing.T) {
	if err := promisesHistory(t, 890152926, map[string]int{}); err != nil {
		t.Fatal(err)
	}
}
