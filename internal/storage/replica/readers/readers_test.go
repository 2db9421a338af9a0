package readers

import (
	"maps"
	"testing"
	"time"

	"scstore"
)

func at(e scstore.Epoch) scstore.Position { return scstore.Position{Fence: 1, Epoch: e} }

func TestLinger_KeepsTheDataOnlyForReadersThatCanGoOn(t *testing.T) {
	var rs Registry
	ended := map[scstore.Position]error{}
	open := func(e scstore.Epoch) *Reader {
		r := &Reader{At: at(e), End: func(cause error) { ended[at(e)] = cause }}
		rs.Add(r)
		return r
	}
	leftOut, incomplete, complete := open(1), open(2), open(3)
	rs.EndUnless(scstore.ErrFenced, func(r Reader) bool { return r.At != at(1) })
	isHere := func(r Reader) bool { return r.At != at(2) }
	if !rs.Linger(scstore.ErrNotFound, isHere) {
		t.Error("the data go although a reader has all its blocks")
	}
	if want := (map[scstore.Position]error{at(1): scstore.ErrFenced, at(2): scstore.ErrNotFound}); !maps.Equal(ended, want) {
		t.Errorf("the readers have ended with %v, want %v", ended, want)
	}
	if !rs.Remove(complete) || rs.Linger(scstore.ErrNotFound, isHere) {
		t.Error("the end of the last reader that could go on does not let the data go")
	}
	if rs.Remove(leftOut); rs.Remove(incomplete) || rs.Count() != 0 {
		t.Errorf("the volume still waits, or %d readers are left", rs.Count())
	}
}

func TestLoan_LastsWhileItIsRenewedAndOutlastsTwoLostRenewals(t *testing.T) {
	var lender, borrower Registry
	lender.Lend(at(1), "b", 0)
	borrower.Borrow(at(1), "a", 0)
	now, sent := time.Duration(0), 0
	for ; now < 10*LendTime; now += time.Second {
		for _, renewal := range borrower.Renewals([]scstore.Position{at(1)}, now) {
			if sent++; sent%3 == 0 && renewal.Lender == "a" {
				lender.Lend(renewal.At, "b", now)
			}
		}
		if len(lender.Lent(now)) != 1 {
			t.Fatalf("the loan has ended after %v and %d renewals", now, sent)
		}
	}
	if due := borrower.Renewals(nil, now+LendTime); len(due) > 0 || borrower.Borrows() || len(lender.Lent(now+LendTime)) > 0 {
		t.Errorf("without its reader the loan goes on, and %v are due", due)
	}
}
