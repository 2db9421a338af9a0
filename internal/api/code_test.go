package api_test

import (
	"errors"
	"testing"

	"scstore/internal/api"
)

func TestNewError_NamesAForwardedCommandOnce(t *testing.T) {
	for message, want := range map[string]string{
		`move "v": host b1, which writes "v": move "v": no space`: `move "v": host b1, which writes "v": no space`,
		`move "v": move "v": no space`:                            `move "v": no space`,
		`move "v": move "w": no space`:                            `move "v": move "w": no space`,
		`open: open: no such file`:                                `open: open: no such file`,
	} {
		if got, _ := api.NewError(errors.New(message)); got.Message != want {
			t.Errorf("got %s, want %s", got.Message, want)
		}
	}
}
