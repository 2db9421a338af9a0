package fusefs

import (
	"context"
	"errors"
	"testing"

	"scstore"
)

type takenFile struct{ SharedFile }

func (takenFile) Fenced() error                                  { return scstore.ErrFenced }
func (takenFile) WriteBack(context.Context, []byte, int64) error { return scstore.ErrFenced }

type wrappedFile struct{ SharedFile }

type twiceWrappedFile struct{ *wrappedFile }

func TestFencing_SurvivesAWrapperThatEmbedsSharedFile(t *testing.T) {
	for _, f := range []File{wrappedFile{takenFile{}}, &wrappedFile{twiceWrappedFile{&wrappedFile{takenFile{}}}}} {
		teller, tells := methodOf[fenceTeller](f)
		writer, writes := methodOf[pageWriter](f)
		if !tells || !writes || !errors.Is(teller.Fenced(), scstore.ErrFenced) || writer.WriteBack(t.Context(), nil, 0) == nil {
			t.Errorf("%T has lost its fencing", f)
		}
	}
	for _, f := range []File{nil, wrappedFile{}, twiceWrappedFile{}} {
		if _, tells := methodOf[fenceTeller](f); tells {
			t.Errorf("%T has fencing", f)
		}
	}
}
