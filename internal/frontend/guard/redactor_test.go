package guard

import (
	"errors"
	"testing"

	"scstore"
	"scstore/internal/api/caller"
)

func TestPass_RefusesAResultThatItCannotFilter(t *testing.T) {
	type novel struct{}
	_, err := pass(caller.As(t.Context(), "tenant", caller.Rights{}), behind{}, nil, func() (novel, error) {
		t.Error("the call was made")
		return novel{}, nil
	})
	if !errors.Is(err, scstore.ErrDenied) {
		t.Error(err)
	}
}
