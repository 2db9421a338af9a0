package replica

import (
	"testing"
	"time"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// These tests are about the age of the data that only the owner has. Alerts depend on it.

func (h *testHost) exposure(id scstore.VolumeID) (info Info) {
	h.w.t.Helper()
	h.w.eventually("the owner knows of data that only it has", func() bool {
		var err error
		info, err = h.set.Info(id)
		return err == nil && info.OnlyFor > 0
	})
	return info
}

// afterAnHourWithACopy returns a volume of A with a current copy at B. Both hosts have run for an hour.
func afterAnHourWithACopy(w *world) scstore.VolumeID {
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", mib, "A", "B")
	a.write(id, map[uint64]uint64{0: 1})
	at := a.seal(id)
	w.eventually("the copy is complete", func() bool { return b.claims(id, at) })
	time.Sleep(time.Hour)
	return id
}

func TestExposure_OfACopyThatIsManyEpochsBehindIsNotTheUptime(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, id := w.hosts["A"], afterAnHourWithACopy(w)
		w.hosts["B"].switchOff()
		began := time.Now()
		for n := range uint64(core.MaxAges + 20) {
			a.write(id, map[uint64]uint64{0: 2 + n})
			a.seal(id)
			time.Sleep(time.Second)
		}
		got, want := a.exposure(id), time.Since(began)
		if got.OnlyFor < want-time.Second || got.OnlyFor > want+want/4 || got.OnlyForLonger {
			t.Errorf("the oldest write is %v old (or older: %v), want %v", got.OnlyFor, got.OnlyForLonger, want)
		}
	})
}

func TestExposure_FromBeforeARestartIsALowerBound(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, id := w.hosts["A"], w.hosts["B"], afterAnHourWithACopy(w)
		b.switchOff()
		a.write(id, map[uint64]uint64{0: 2})
		at := a.seal(id)
		time.Sleep(time.Hour)
		a.restart()
		a.exposure(id)
		time.Sleep(time.Minute)
		if got := a.exposure(id); got.OnlyFor < time.Minute || !got.OnlyForLonger {
			t.Errorf("the oldest write is %v old (or older: %v), want more than a minute", got.OnlyFor, got.OnlyForLonger)
		}
		b.switchOn()
		w.eventually("nothing is only at the owner", func() bool {
			got, err := a.set.Info(id)
			return err == nil && b.claims(id, at) && got.OnlyFor == 0 && !got.OnlyForLonger
		})
	})
}

func TestExposure_IsNotLostWithThePositionOfTheCopy(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, id := w.hosts["A"], afterAnHourWithACopy(w)
		old := a.seal(id)
		w.hosts["B"].switchOff()
		a.write(id, map[uint64]uint64{1: 2, 2: 2, 3: 2})
		a.seal(id)
		if got := a.exposure(id); got.OnlyBytes != 3*scstore.BlockSize || got.OnlyAtMost {
			t.Errorf("%d bytes (or fewer: %v) are only at the owner, want three blocks", got.OnlyBytes, got.OnlyAtMost)
		}
		w.place(id, "A")
		w.eventually("the position is given up", func() bool { return !a.set.replica(id).marked(old) })
		w.place(id, "A", "B")
		if got := a.exposure(id); got.OnlyBytes != 4*scstore.BlockSize || !got.OnlyAtMost {
			t.Errorf("%d bytes (or fewer: %v) are only at the owner, want at most its four blocks", got.OnlyBytes, got.OnlyAtMost)
		}
	})
}
