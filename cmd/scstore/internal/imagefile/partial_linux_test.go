package imagefile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPartial_LeavesNothingUntilItIsPublished(t *testing.T) {
	dir := t.TempDir()
	target := filepath.Join(dir, "disk")
	for i, content := range []string{"first", "replaced"} {
		p, err := createPartial(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.WriteString(content); err != nil {
			t.Fatal(err)
		}
		if names, err := os.ReadDir(dir); err != nil || len(names) != i {
			t.Errorf("a kill would leave %v, %v", names, err)
		}
		if err := publishFile(p, target, i > 0); err != nil {
			t.Fatal(err)
		}
		p.discard()
		if got, err := os.ReadFile(target); err != nil || string(got) != content {
			t.Errorf("the file has %q, %v; want %q", got, err, content)
		}
		if names, err := os.ReadDir(dir); err != nil || len(names) != 1 {
			t.Errorf("the directory has %v, %v", names, err)
		}
	}
}
