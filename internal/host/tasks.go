package host

import (
	"context"
	"runtime/pprof"
	"strings"
	"time"
)

const (
	// taskGrace is how long a host that stops keeps its volumes open for its background tasks.
	taskGrace = 5 * time.Second
	// taskLabel marks the goroutines of background tasks in profiles.
	taskLabel = "background-task"
)

// background runs f until the host closes.
func (h *Host) background(f func(context.Context)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.life != nil && h.life.Err() == nil {
		h.done.Go(func() { pprof.Do(h.life, pprof.Labels("kind", taskLabel), f) })
	}
}

// endTasks ends the background tasks, and waits for them. If one is late, it closes the volumes first and returns the
// result. Otherwise copies would go on fetching, and would take the processors, the disk and the locks for which that task
// may be waiting.
func (h *Host) endTasks() error {
	h.mu.Lock()
	h.stop()
	h.mu.Unlock()
	closed := make(chan error, 1)
	late := time.AfterFunc(taskGrace, func() {
		h.logGoroutines(taskLabel)
		closed <- h.replicas.Close()
	})
	h.done.Wait()
	if late.Stop() {
		return nil
	}
	return <-closed
}

// logGoroutines logs the stacks that contain a text. The API is closed by now, so no support bundle can show them.
func (h *Host) logGoroutines(containing string) {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // a Builder has no errors
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, containing) {
			h.log.Warn("the host is slow to stop, and this is still running", "stack", stack)
		}
	}
}
