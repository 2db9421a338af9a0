package host

import (
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"
)

// docs/limits.md explains this figure.
func TestHost_AnEmptyOneStaysWithinItsDocumentedSize(t *testing.T) {
	t.Parallel()
	const documentedMiB, slackMiB = 507, 16
	h := serveHost(t, Options{Name: "a"})
	var used int64
	err := filepath.Walk(h.o.Dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // a new segment was renamed meanwhile
			return nil
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			used += st.Blocks * 512
		}
		return nil
	})
	if err != nil || used == 0 || used>>20 > documentedMiB+slackMiB {
		t.Errorf("it takes %d MiB, want about %d: %v", used>>20, documentedMiB, err)
	}
}
