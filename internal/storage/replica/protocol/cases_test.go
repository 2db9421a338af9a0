package protocol

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// sealedAt is the usual situation, in which the copy is a member and everything up to epoch 5 is done.
func sealedAt(sealed, committed scstore.Epoch) situation {
	return situation{sealed: sealed, committed: committed, reported: 5, stored: 5, member: true}
}

func TestOwner_AConfirmationCountsOnlyOnceItsEpochIsCommitted(t *testing.T) {
	both := propose(meta.Batch{Ops: []meta.Op{commit(6).Op, commit(7).Op}})
	play(t, []step{
		{0, "The first flush arrives.", FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{0, "Its epoch is pushed.", sealedAt(6, 5).endOfSeal(1), do{commit(6), push(5, 6), MemberJoined{mirror}}},
		{0, "The push is lost.", PushEnded{Push: push(5, 6), Err: scstore.ErrUnreachable}, nothing},
		{PushPause, "A second flush arrives.", FlushArrived{Number: 2}, do{Seal{Round: 2}}},
		{PushPause, "One push carries both epochs.", sealedAt(7, 5).endOfSeal(2), do{both, push(5, 7)}},
		{PushPause, "The copy has marked only the second.", PushEnded{Push: push(5, 7), Has: at(7)}, nothing},
		{PushPause, "The first epoch is committed, and no copy could show it.", Reviewed{sealedAt(7, 6).owner()}, do{commit(7)}},
		{PushPause, "So is the second.", Reviewed{sealedAt(7, 7).owner()}, do{Answer{First: 1, Last: 1}, Answer{First: 2, Last: 2}}},
	})
}

func TestOwner_FlushesShareARoundWhileFourAreRunning(t *testing.T) {
	play(t, []step{
		{0, "The first round begins.", FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{0, "So does the second.", FlushArrived{Number: 2}, do{Seal{Round: 2}}},
		{0, "So does the third.", FlushArrived{Number: 3}, do{Seal{Round: 3}}},
		{0, "So does the fourth.", FlushArrived{Number: 4}, do{Seal{Round: 4}}},
		{0, "The fifth flush waits.", FlushArrived{Number: 5}, nothing},
		{0, "So does the sixth.", FlushArrived{Number: 6}, nothing},
		{80 * ms, "A round ends after 80 ms, so the next one is due 20 ms after the last began.",
			Sealed{Seal: Seal{Round: 2}, Err: scstore.ErrNoSpace}, do{Answer{2, 2, scstore.ErrNoSpace}, Seal{Round: 5}}},
		{80 * ms, "Both flushes are in it.", Sealed{Seal: Seal{Round: 5}, Err: scstore.ErrNoSpace}, do{Answer{5, 6, scstore.ErrNoSpace}}},
		{90 * ms, "Another round ends.", Sealed{Seal: Seal{Round: 1}, Err: scstore.ErrNoSpace}, do{Answer{1, 1, scstore.ErrNoSpace}}},
		{90 * ms, "A flush comes too soon after the last round.", FlushArrived{Number: 7}, nothing},
		{103 * ms, "The timer begins its round.", TimerFired{}, do{Seal{Round: 6}}},
	})
}

func TestOwner_AnswersNoFlushAfterItHasRefusedItsFence(t *testing.T) {
	play(t, []step{
		{0, "A flush arrives.", FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{0, "Its epoch is committed and pushed.", sealedAt(6, 6).endOfSeal(1), do{push(5, 6), MemberJoined{mirror}}},
		{0, "A successor asks this host, whose last view does not show the revocation.", FenceRefused{1}, nothing},
		{0, "The confirmation comes too late.", PushEnded{Push: push(5, 6), Has: at(6)}, nothing},
		{0, "The tenure ends.", TenureEnded{}, do{Answer{1, 1, scstore.ErrFenced}}},
	})
}

func TestOwner_SealsAgainUnderItsNextFence(t *testing.T) {
	renewed := sealedAt(5, 5).owner()
	renewed.Here.Fence, renewed.Here.Floor, renewed.View.Tenure.Fence = 2, 1, 2
	play(t, []step{
		{0, "A flush arrives.", FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{0, "Its epoch is proposed.", sealedAt(6, 5).endOfSeal(1), do{commit(6), push(5, 6), MemberJoined{mirror}}},
		{0, "The fence ends before the commit.", FenceRefused{1}, nothing},
		{0, "This host has the next one too, so the flush goes on.", TenureBegan{renewed}, do{Seal{Round: 1}}},
	})
}

func TestOwner_SendsNothingThatItsFactsDoNotHave(t *testing.T) {
	unsaved, newlySync := sealedAt(6, 5).owner(), sealedAt(6, 5).owner()
	unsaved.Unsaved, newlySync.Here.Waits = true, false
	play(t, []step{
		{0, "The placement has become sync.", Reviewed{newlySync}, do{SaveDuty{Waits: true}, MemberJoined{mirror}}},
		{0, "The facts could not be written.", Reviewed{unsaved}, do{SaveFacts{}}},
		{0, "Now they are.", Reviewed{sealedAt(6, 5).owner()}, do{commit(6), push(5, 6)}},
	})
}

func TestOwner_WaitsForTheFirstCopyOfANewVolumeAsForAMember(t *testing.T) {
	state := situation{sealed: 1, committed: 1, reported: 1}.owner()
	state.Here.Awaited, state.View.Replicas = []meta.SiteID{"b"}, state.View.Replicas[:1]
	missed := FirstCopiesMissed{Sites: []meta.SiteID{"b"}, Waited: 3 * time.Second}
	play(t, []step{
		{time.Minute, "The volume is new.", FirstCopiesAwaited{}, nothing},
		{time.Minute, "A flush arrives.", FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{time.Minute, "The set is empty, and the flush waits.",
			Sealed{Seal: Seal{Round: 1}, Fence: 1, At: at(1), OwnerState: state}, nothing},
		{time.Minute + 3*time.Second, "No copy comes in time.",
			Reviewed{state}, do{missed, SaveDuty{Waits: true}, Answer{First: 1, Last: 1}}},
	})
}

func TestOwner_SealsByTimeOnlyForCopiesThatCanFollow(t *testing.T) {
	written := func(m situation, change func(*OwnerState)) Reviewed {
		s := m.owner()
		s.Written, s.Here.Waits, s.View.Placement.Mode = true, false, meta.ModeAsync
		change(&s)
		return Reviewed{s}
	}
	for name, c := range map[string]struct {
		event Reviewed
		want  bool
	}{
		"the interval is over":       {written(sealedAt(5, 5), func(*OwnerState) {}), true},
		"it is not":                  {written(sealedAt(5, 5), func(s *OwnerState) { s.SealedAt = time.Second }), false},
		"nothing was written":        {written(sealedAt(5, 5), func(s *OwnerState) { s.Written = false }), false},
		"no other host has a copy":   {written(sealedAt(5, 5), func(s *OwnerState) { s.View.Placement = meta.Placement{} }), false},
		"the log takes no more":      {written(sealedAt(5+MaxPending, 5), func(*OwnerState) {}), false},
		"a member is too far behind": {written(sealedAt(5+meta.MaxRecent/2, 5+meta.MaxRecent/2), func(*OwnerState) {}), false},
		"a hand-off seals on its own": {
			written(situation{sealed: 5, committed: 5, reported: 5, handingOver: true}, func(*OwnerState) {}), false,
		},
	} {
		actions := NewOwner(options).Step(1500*ms, c.event)
		if got := slices.ContainsFunc(actions, func(a Action) bool { return same(a, SealByTime{}) }); got != c.want {
			t.Errorf("%s: it seals: %v, want %v", name, got, c.want)
		}
	}
}

func TestCopy_PinsWhatItReadsFromOtherHostsUntilTheReaderHasGone(t *testing.T) {
	pin := core.NewPin("b1", volume, at(3), meta.PinRead).Pin
	state := func(read, pinned bool) CopyReviewed {
		s := sealedAt(5, 5).copy()
		if read {
			s.Reads, s.Here.Reading = []Read{{At: at(3)}}, []scstore.Position{at(3)}
		}
		if pinned {
			s.View.Pins = []meta.Pin{pin}
		}
		return CopyReviewed{s}
	}
	take := Pin{Kind: meta.PinRead, At: at(3)}
	play(t, []step{
		{time.Second, "A short read needs no pin.", state(true, false), nothing},
		{3 * time.Second, "A longer one does.", state(true, false), do{take}},
		{3 * time.Second, "The host proposes it.", PinSent{take}, nothing},
		{22 * time.Second, "It lasts for a while.", state(true, true), nothing},
		{23 * time.Second, "It is renewed after a third of its time.", state(true, true), do{take}},
		{24 * time.Second, "The reader has gone.", state(false, true), do{Unpin{Kind: meta.PinRead, ID: pin.ID}}},
	})
}

func TestCopy_FetchesAtOnceWhenItHasRoomAgain(t *testing.T) {
	behind := func(tooFull bool) CopyReviewed {
		s := situation{committed: 6, reported: 5, stored: 5, pinned: 6}.copy()
		s.Here.LacksSpace, s.TooFull = true, tooFull
		return CopyReviewed{s}
	}
	fetches := func(actions []Action) bool {
		return slices.ContainsFunc(actions, func(a Action) bool { _, is := a.(Fetch); return is })
	}
	c := NewCopy(options)
	for range 10 {
		c.Step(0, FetchFailed{})
	}
	if fetches(c.Step(time.Second, behind(true))) {
		t.Error("it fetches during its pause, although the disk is still full")
	}
	if !fetches(c.Step(2*time.Second, behind(false))) {
		t.Error("it does not fetch, although there is room")
	}
	c.Step(3*time.Second, FetchFailed{})
	if fetches(c.Step(4*time.Second, behind(false))) {
		t.Error("it does not pause after the room has turned out to be too small")
	}
}

func TestCopy_LeavesOnlyAfterTheLogHasReleasedIt(t *testing.T) {
	unplaced := func(change func(*CopyState)) CopyReviewed {
		s := situation{committed: 5, reported: 5, stored: 5}.copy()
		s.View.Placement.Sites, s.View.Choices, s.View.Releasable = []meta.SiteID{"c"}, nil, true
		change(&s)
		return CopyReviewed{s}
	}
	released := func(s *CopyState) { s.View.Replicas = s.View.Replicas[:1] }
	play(t, []step{
		{0, "A reader keeps the copy.", unplaced(func(s *CopyState) { s.Reads = []Read{{At: at(5)}} }), nothing},
		{0, "Nothing does.", unplaced(func(*CopyState) {}), do{Release{}}},
		{0, "It takes no push meanwhile.", sealedAt(6, 5).arrivalOf(push(5, 6)), do{AnswerPush{Err: errNotFollowing}}},
		{0, "An earlier report may still reach the log.",
			unplaced(func(s *CopyState) { released(s); s.Here.UnderWay = []scstore.Position{at(5)} }), nothing},
		{0, "No host relies on it any more.", unplaced(released), do{RemoveCopy{}}},
	})
}

func TestCopy_IsIdleOnlyWithoutAnythingToWaitFor(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*CopyState)
		idle   bool
	}{
		"it has the head":        {func(*CopyState) {}, true},
		"it is behind":           {func(s *CopyState) { *s = sealedAt(6, 6).copy() }, false},
		"it has not reported":    {func(s *CopyState) { *s = situation{committed: 6, reported: 5, stored: 6}.copy() }, false},
		"its facts are unsaved":  {func(s *CopyState) { s.Unsaved = true }, false},
		"it has borrowed":        {func(s *CopyState) { s.Borrows = true }, false},
		"the host lacks space":   {func(s *CopyState) { s.Pressure.Spare = true }, false},
		"a move may still begin": {func(s *CopyState) { s.Reserved, s.ReservedUntil = true, time.Hour }, false},
	} {
		s := sealedAt(5, 5).copy()
		c.change(&s)
		actions := NewCopy(options).Step(time.Second, CopyReviewed{s})
		if idle := !slices.ContainsFunc(actions, func(a Action) bool { return same(a, StayActive{}) }); idle != c.idle {
			t.Errorf("%s: idle is %v, want %v", name, idle, c.idle)
		}
	}
}

func TestMachines_ChangeNothingThatTheirHostOwns(t *testing.T) {
	revoked := situation{sealed: 6, committed: 5, reported: 5, stored: 6, member: true, revoked: true}
	stored := revoked.copy()
	NewCopy(options).Step(0, CopyReviewed{stored})
	if want := revoked.copy(); !reflect.DeepEqual(stored.Here, want.Here) || !reflect.DeepEqual(stored.View, want.View) {
		t.Errorf("the copy's state has become %+v", stored.Here.Facts)
	}
	written := func() OwnerState {
		s := sealedAt(7, 5).owner()
		s.View, s.Here.Waits = sealedAt(7, 6).view("a1"), false
		return s
	}
	got := written()
	NewOwner(options).Step(0, Reviewed{got})
	if want := written(); !reflect.DeepEqual(got.Here, want.Here) || !reflect.DeepEqual(got.View, want.View) {
		t.Errorf("the owner's state has become %+v", got.Here.Facts)
	}
}
