package archive

import (
	"runtime"
	"testing"
	"weak"
)

func TestEncoder_LivesAsLongAsABackup(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o := w.owner("v")
	running := o.archive.NewWriter(o.options)
	shared := weak.Make(encoder())
	check(t, o.backUp(make(content, 600).scribbled(w.random, 20, 30)))
	runtime.GC()
	if shared.Value() != encoder() {
		t.Error("a backup that is still running has to make its encoder again")
	}
	runtime.KeepAlive(running)

	runtime.GC()
	if shared.Value() != nil {
		t.Error("the encoder takes memory although no backup runs")
	}
	w.restoreAll("the encoder was freed")
	runtime.KeepAlive(o)
}
