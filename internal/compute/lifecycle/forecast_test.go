package lifecycle

import (
	"bufio"
	"errors"
	"io"
	"testing"
	"time"
)

func TestExpected_GrowsWithMemoryAndDistance(t *testing.T) {
	const mib = 1 << 20
	total, pause := expected(100*mib, 10*mib, 0)
	if total < 10*time.Second || total > 12*time.Second || pause > time.Second {
		t.Errorf("100 MiB at 10 MiB/s: %v with a pause of %v", total, pause)
	}
	far, farPause := expected(100*mib, 10*mib, 100*time.Millisecond)
	if far-total != 9*100*time.Millisecond || farPause-pause != 3*100*time.Millisecond {
		t.Errorf("100 ms away: %v with a pause of %v; at no distance %v and %v", far, farPause, total, pause)
	}
}

func TestAnswerProbe_AnswersEachRound(t *testing.T) {
	in, probe := io.Pipe()
	answers, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := answerProbe(in, out)
		ended <- errors.Join(err, out.Close())
	}()
	lines := bufio.NewReader(answers)
	for size := firstProbe; size <= 4*firstProbe; size *= 2 {
		if _, err := probe.Write(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		if _, err := lines.ReadString('\n'); err != nil {
			t.Fatalf("after %d bytes: %v", size, err)
		}
	}
	if err := errors.Join(probe.Close(), <-ended); err != nil {
		t.Error(err)
	}
}
