package retry

import (
	"testing"
	"time"
)

func TestBackoff_DoublesUpToTheLimitAndEndsWithASuccess(t *testing.T) {
	var b Backoff
	now := time.Hour
	for i := range 100 {
		want := time.Second << min(i, 3)
		if b.Fail(now, time.Second, 8*time.Second); b.Ready(now+want-1) || !b.Ready(now+want) {
			t.Fatalf("the pause after %d failures is not %s", i+1, want)
		}
	}
	if b.RetryAt(0); !b.Ready(now) || b.Failures() != 100 {
		t.Error("an early attempt is refused, or has made it forget the failures")
	}
	b.Succeed()
	if b.Fail(now, time.Second, 8*time.Second); !b.Ready(now + time.Second) {
		t.Error("the pause does not begin anew after a success")
	}
}
