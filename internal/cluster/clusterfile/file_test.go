package clusterfile

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/cluster/groups"
)

func testContent() Content {
	p := Content{
		Format: Format, Stage: StageMember, Cluster: ID{1}, Incarnation: 1, Disk: ID{2}, Site: "a", Host: "host-1", Listen: ":7400",
		Advertise: []string{"10.0.0.1:7400"}, Seen: "192.0.2.1", Boot: Boot{N: 7, Nonce: ID{3}},
		Known: Known{Applied: 9, Hosts: []KnownHost{
			{Disk: "x", Name: "host-2", Site: "b", Removed: true, Boots: 3, Addresses: []string{"10.0.0.2:7400"}},
		}},
	}
	for _, g := range groups.All() {
		p.Groups = append(p.Groups, Group{Group: g, Replica: 4, NonVoting: true, Alone: true})
	}
	return p
}

func encoded(t testing.TB, p Content) []byte {
	t.Helper()
	text, err := p.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestContent_ReadsWhatWasWritten(t *testing.T) {
	want := testContent()
	got, err := Parse(encoded(t, want))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestContent_TellsNewerFromDamaged(t *testing.T) {
	newer := testContent()
	newer.Format, newer.Groups = Format+1, nil
	_, err := Parse(encoded(t, newer))
	wantErr(t, "newer", err, scstore.ErrVersion)
	_, err = Parse(disk.Seal([]byte(`{"format": 3, "stage": {}}`)))
	wantErr(t, "newer, with other fields", err, scstore.ErrVersion)
	for what, damage := range map[string]func(*Content){
		"no format":       func(p *Content) { p.Format = 0 },
		"no stage":        func(p *Content) { p.Stage = "" },
		"no cluster":      func(p *Content) { p.Cluster = ID{} },
		"no disk":         func(p *Content) { p.Disk = ID{} },
		"no incarnation":  func(p *Content) { p.Incarnation = 0 },
		"no site":         func(p *Content) { p.Site = "" },
		"no name":         func(p *Content) { p.Host = "" },
		"a group less":    func(p *Content) { p.Groups = p.Groups[1:] },
		"a group twice":   func(p *Content) { p.Groups[1] = p.Groups[0] },
		"no replica id":   func(p *Content) { p.Groups[2].Replica = 0 },
		"a site of parts": func(p *Content) { p.Site = "a/b" },
	} {
		p := testContent()
		damage(&p)
		_, err := Parse(encoded(t, p))
		wantErr(t, what, err, scstore.ErrCorrupt)
	}
	text := encoded(t, testContent())
	for i := range text {
		if _, err := Parse(text[:i]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Fatalf("cut at %d: %v", i, err)
		}
	}
}

func TestFile_IsReplacedWhole(t *testing.T) {
	dir := t.TempDir()
	f, err := Open(dir, scstore.StoreID{2}, slog.New(slog.DiscardHandler))
	if err != nil || f.Exists() {
		t.Fatalf("an empty folder: %v, %v", f, err)
	}
	if err := f.Change(func(p *Content) { *p = testContent() }); err != nil {
		t.Fatal(err)
	}
	if err := f.SetAlone(2, true); err != nil || f.Get().Groups[1].Alone != true { // it has NonVoting
		t.Errorf("setAlone: %v", err)
	}
	if err := f.Change(func(p *Content) {
		p.Groups = []Group{
			{Group: 1, Replica: 1}, {Group: 2, Replica: 1}, {Group: 3, Replica: 1}, {Group: 4, Replica: 1}, {Group: 5, Replica: 1},
		}
	}); err != nil {
		t.Fatal(err)
	}
	was := f.Get()
	if err := f.SetAlone(3, true); err != nil {
		t.Fatal(err)
	}
	if was.Groups[2].Alone {
		t.Error("what was given out has changed")
	}
	again, err := Open(dir, scstore.StoreID{2}, slog.New(slog.DiscardHandler))
	if err != nil || !reflect.DeepEqual(again.Get(), f.Get()) || !again.Get().Groups[2].Alone {
		t.Errorf("got %+v, %v, want %+v", again.Get(), err, f.Get())
	}
	// What cannot be written is not taken for written.
	if err := os.Mkdir(filepath.Join(dir, Name+".new"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := f.Change(func(p *Content) { p.Boot.N = 99 }); err == nil || f.Get().Boot.N == 99 {
		t.Errorf("a file that cannot be written: %v, %+v", err, f.Get().Boot)
	}
	if info, err := os.Stat(filepath.Join(dir, Name)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
}

// TestFile_TheCopyReplacesWhatIsLost damages each of the two files.
func TestFile_TheCopyReplacesWhatIsLost(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	open := func(dir string) (*File, error) { return Open(dir, scstore.StoreID{2}, log) }
	for i, name := range Names() {
		dir := t.TempDir()
		path := filepath.Join(dir, name)
		f, err := open(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Change(func(p *Content) { *p = testContent() }); err != nil {
			t.Fatal(err)
		}
		older, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Change(func(p *Content) { p.Boot.N++ }); err != nil {
			t.Fatal(err)
		}
		want := f.Get()
		other := testContent()
		other.Disk, other.Number = ID{9}, 99
		for what, damage := range map[string]func() error{
			"missing": func() error { return os.Remove(path) },
			"flipped": func() error { return os.WriteFile(path, append([]byte{' '}, older[1:]...), 0o600) },
			"cut":     func() error { return os.WriteFile(path, older[:20], 0o600) },
			"older":   func() error { return os.WriteFile(path, older, 0o600) },
		} {
			if err := damage(); err != nil {
				t.Fatal(err)
			}
			f, err := open(dir)
			if err != nil || !reflect.DeepEqual(f.Get(), want) {
				t.Fatalf("%s %s: got %+v, %v, want %+v", name, what, f, err, want)
			}
			if err := f.Change(func(*Content) {}); err != nil {
				t.Fatal(err)
			}
			want.Number++
			if p, err := Read(dir, name, scstore.StoreID{2}); err != nil || !reflect.DeepEqual(p, want) {
				t.Errorf("%s %s: mended to %+v, %v", name, what, p, err)
			}
		}
		if err := os.WriteFile(path, encoded(t, other), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err = open(dir)
		wantErr(t, "another disk's "+name, err, scstore.ErrInvalid)
		if err := errors.Join(os.WriteFile(path, older[:9], 0o600), os.Remove(filepath.Join(dir, Names()[1-i]))); err != nil {
			t.Fatal(err)
		}
		_, err = open(dir)
		wantErr(t, "both lost", err, scstore.ErrCorrupt)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(encoded(f, testContent()))
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		p, err := Parse(text)
		if err != nil {
			if !errors.Is(err, scstore.ErrCorrupt) && !errors.Is(err, scstore.ErrVersion) {
				t.Errorf("got %v", err)
			}
			return
		}
		if _, err := Parse(encoded(t, p)); err != nil {
			t.Errorf("what was written again: %v", err)
		}
	})
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}
