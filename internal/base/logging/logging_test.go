package logging

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"scstore"
)

func kept(t *testing.T, j *Journal) string {
	t.Helper()
	var text strings.Builder
	if _, err := j.WriteTo(&text); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

func TestJournal_NamesWhatLinesKnowByID(t *testing.T) {
	var j Journal
	var out strings.Builder
	id, unknown := scstore.VolumeID{1}, scstore.VolumeID{2}
	names := map[string]string{id.String(): "db"}
	j.NameWith(func(id string) string { return names[id] })
	log := j.Logger(slog.NewTextHandler(&out, nil))
	expect := func(value any, want string) {
		t.Helper()
		out.Reset()
		log.Info("line", "volume", value)
		if want = strings.ReplaceAll(want, "ID", id.String()); !strings.HasSuffix(out.String(), " msg=line "+want+"\n") {
			t.Errorf("got %s, want %s", out.String(), want)
		}
	}
	expect(id, "volume=db volume_id=ID")
	expect(id.String(), "volume=db volume_id=ID")
	expect(unknown, "volume="+unknown.String())
	expect(fmt.Errorf("seal volume %s: full", id), `volume="seal volume db (ID): full"`)
	expect([]scstore.VolumeID{id}, `volume="[db (ID)]"`)
	expect("/replicas/"+id.String(), "volume=/replicas/ID")
	names[id.String()] = "two\nlines"
	expect(id, `volume="two\nlines" volume_id=ID`)
	clear(names) // the volume is removed
	expect(id, `volume="two\nlines" volume_id=ID`)
}

func TestJournal_KeepsTheLatestLinesOfEveryLevelWithinItsLimits(t *testing.T) {
	var j Journal
	var out strings.Builder
	log := j.Logger(slog.NewTextHandler(&out, nil)).With("part", "test")
	log.Warn("a decision")
	log.Debug("the first step")
	for range MaxDebugBytes / MaxLineBytes {
		log.Debug("a flood", "text", strings.Repeat("x", 2*MaxLineBytes))
	}
	log.Debug("the last step")
	text := kept(t, &j)
	if first, _, _ := strings.Cut(text, "\n"); !strings.Contains(first, "a decision") {
		t.Error("debug lines have displaced a warning")
	}
	if !strings.HasSuffix(text, `level=DEBUG msg="the last step" part=test`+"\n") {
		t.Error("the latest debug line is not at the end")
	}
	if strings.Contains(text, "the first step") || len(text) > MaxDebugBytes+MaxLineBytes {
		t.Errorf("%d bytes are kept", len(text))
	}
	if strings.Count(out.String(), "\n") != 1 {
		t.Error("the output has lines below its level")
	}
}

func FuzzReplaceIDs(f *testing.F) {
	f.Add("volume 0123456789abcdef0123456789abcdef: (ü) ")
	f.Fuzz(func(t *testing.T, text string) {
		if got := replaceIDs(text, func(id string) string { return id }); got != text {
			t.Errorf("%q became %q", text, got)
		}
	})
}
