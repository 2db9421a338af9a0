package lifecycle

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

func TestOutlet_PassesAnAnswerOnWhileAConfirmationWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutlet(t.Context(), strings.NewReader("{}\n"+`{"asks":"ZW5k"}`+"\n"))
		defer o.end()
		qemu, asks := io.Pipe()
		go o.listen(asks)
		answer := make([]byte, 3)
		if _, err := io.ReadFull(qemu, answer); err != nil || string(answer) != "end" || <-o.confirmed != nil {
			t.Errorf("QEMU got %q, %v", answer, err)
		}
	})
}
