package imagefile

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

func TestWriteBehind_LosesNoByteOfThePagesThatItFrees(t *testing.T) {
	const step = 1 << 20
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w, want := writeBehind{file: f}, make([]byte, (keptParts+3)*writeBackBytes)
	random := rand.NewChaCha8([32]byte{})
	write := func(off int) {
		_, _ = random.Read(want[off : off+step])
		if err := w.writeAt(want[off:off+step], int64(off)); err != nil {
			t.Fatal(err)
		}
	}
	for off := 0; off < len(want); off += step {
		write(off)
	}
	write(5) // out of order, to pages that are gone
	if got, err := os.ReadFile(f.Name()); err != nil || w.freed == 0 || !bytes.Equal(got, want) {
		t.Errorf("%d bytes were freed, and the file differs: %v", w.freed, err)
	}
}
