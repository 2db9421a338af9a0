package logging

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutput_ABlockedReaderDelaysOneLineAndLearnsWhatItHasMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		dropped := 0
		o := &Output{To: writer, Dropped: func(lines int) {
			dropped = lines
			_ = writer.Close()
		}}
		began, text := time.Now(), make([]byte, 1<<10)
		for range MaxQueuedBytes/len(text) + 7 {
			_, _ = o.Write(text)
		}
		if waited := time.Since(began); waited != outputPatience {
			t.Errorf("the lines have waited for %v", waited)
		}
		if got, err := io.ReadAll(reader); err != nil || len(got) != MaxQueuedBytes || dropped != 7 {
			t.Errorf("%d bytes were written and %d lines dropped: %v", len(got), dropped, err)
		}
	})
}
