package folder

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"scstore/fs/block"
)

func TestCheckFiles_ReadsNoFolderThatIsInUse(t *testing.T) {
	dir := t.TempDir()
	f, err := Open(dir, true, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	blocks, err := f.OpenBlocks(t.Context(), block.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(blocks.Close(), os.WriteFile(filepath.Join(dir, markName), []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if got := CheckFiles(t.Context(), dir).findings; len(got) > 0 {
		t.Errorf("a locked folder was read: %+v", got)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if got := CheckFiles(t.Context(), dir).findings; len(got) != 1 {
		t.Errorf("findings %+v, want the damaged %s", got, markName)
	}
}
