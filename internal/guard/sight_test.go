package guard

import (
	"errors"
	"testing"

	"scstore"
	"scstore/internal/asker"
)

func TestPass_RefusesAResultThatItCannotFilter(t *testing.T) {
	type novel struct{}
	_, err := pass(asker.As(t.Context(), "tenant", asker.Rights{}), behind{}, nil, func() (novel, error) {
		t.Error("the call was made")
		return novel{}, nil
	})
	if !errors.Is(err, scstore.ErrDenied) {
		t.Error(err)
	}
}
