package archive

import (
	"runtime"
	"testing"
	"weak"
)

func TestCommit_ItsManifestKeepsNoEarlierOneAlive(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o, disk := w.owner("v"), make(content, 600)
	var earlier []weak.Pointer[Manifest]
	for range 5 {
		earlier = append(earlier, weak.Make(o.options.Parent))
		disk = disk.scribbled(w.random, 20, 30)
		check(t, o.backUp(disk))
	}
	runtime.GC()
	for i, manifest := range earlier {
		if manifest.Value() != nil {
			t.Errorf("the manifest of backup %d is still in memory", i)
		}
	}
	runtime.KeepAlive(o)
}
