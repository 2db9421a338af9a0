//go:build failpoints

package failpoint

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Enabled reports whether fail points are active.
const Enabled = true

// askInterval is the polling interval of held goroutines.
const askInterval = 5 * time.Millisecond

// folder has the files; empty: none.
var folder = os.Getenv("SCSTORE_FAILPOINTS")

// Hit marks a fail point and obeys the point's file.
func Hit(point string) {
	if folder == "" {
		return
	}
	file := filepath.Join(folder, point)
	met := file + ".hit"
	if os.Rename(file, met) == nil && says(met, "kill") {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // cannot fail
		select {}                                      // the signal may take a moment
	}
	for says(met, "hold") {
		time.Sleep(askInterval)
	}
}

// Planted reports whether a test has planted a bug.
func Planted(bug string) bool { return folder != "" && says(filepath.Join(folder, bug), "plant") }

// Ahead returns how far a test has set this process's wall clock ahead.
func Ahead() time.Duration {
	if folder == "" {
		return 0
	}
	text, err := os.ReadFile(filepath.Join(folder, "clock"))
	if err != nil {
		return 0
	}
	ahead, err := time.ParseDuration(strings.TrimSpace(string(text)))
	if err != nil {
		return 0
	}
	return ahead
}

// says reports whether a file exists and has this content.
func says(file, what string) bool {
	b, err := os.ReadFile(file)
	return err == nil && string(b) == what
}
