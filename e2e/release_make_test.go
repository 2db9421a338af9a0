package e2e_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
)

// builds has the programs of releases between runs.
const builds = "../build/release"

var building sync.Mutex

// releasedProgram builds the program of a commit, once.
func releasedProgram(t testing.TB, commit string) string {
	t.Helper()
	building.Lock()
	defer building.Unlock()
	dir, err := filepath.Abs(filepath.Join(builds, commit))
	check(t, err)
	binary := filepath.Join(dir, "scstore")
	if _, err := os.Stat(binary); err == nil {
		return binary
	}
	source := t.TempDir()
	check(t, os.MkdirAll(dir, 0o755))
	const script = `cd ..; git cat-file -e "$1^{commit}" || { echo "this clone lacks commit $1: run git fetch --unshallow" >&2; exit 1; }
git archive "$1" | tar -x -C "$2"; cd "$2"
CGO_ENABLED=0 go build -trimpath -ldflags "-X main.commit=$1" -o "$3.new" ./cmd/scstore
mv "$3.new" "$3"`
	tool(t, "sh", "-ec", script, "sh", commit, source, binary)
	return binary
}

// makeRelease makes the archives and the manifest of a commit. Those of a release never change.
func makeRelease(t *testing.T, commit string) {
	binary, dir := releasedProgram(t, commit), filepath.Join(releaseData, commit)
	manifest := filepath.Join(dir, manifestName)
	if _, err := os.Stat(manifest); err == nil {
		t.Fatalf("%s is there: to make it again, remove %s", manifest, dir)
	}
	check(t, os.MkdirAll(dir, 0o755))
	var mu sync.Mutex
	all := map[string]archived{}
	made := t.Run("make", func(t *testing.T) {
		for kind, names := range map[string][]string{"alone": {"alone"}, "cluster": {"a1", "b1", "c1"}} {
			for _, end := range []string{"clean", "killed"} {
				t.Run(kind+"-"+end, func(t *testing.T) {
					t.Parallel()
					a := makeArchive(t, binary, names, end == "killed", filepath.Join(dir, kind+"-"+end+archiveSuffix))
					mu.Lock()
					defer mu.Unlock()
					all[kind+"-"+end] = a
				})
			}
		}
	})
	if !made {
		t.FailNow()
	}
	text, err := json.MarshalIndent(all, "", " ")
	check(t, err)
	check(t, os.WriteFile(manifest, append(text, '\n'), 0o644))
}

// makeArchive makes a cluster with everything in it, describes it, ends it, and packs its folders.
func makeArchive(t *testing.T, binary string, names []string, kill bool, archive string) archived {
	m := newMachine(t, "maker")
	c := found(t, m, m.install(t, binary, "scstore"), names...)
	c.fill(t)
	a := archived{Hosts: names, Sites: []string{"default"}, Texts: map[string]phrase{
		"vm ls": {"vm1", "vm2"}, "vm info vm2": {"prod/web"}, "net info blue": {"web1", "db", "10.20.0.77"}, "net ls": {"blue", "green", "18080"},
	}}
	placed := map[string][]string{}
	if len(names) > 1 {
		c.place(t)
		c.split(t)
		placed = map[string][]string{"prod/db": {"a", "b", "c"}, "prod/web": {"a", "b"}, "back": {"lazy"}, "at b": {"b", "c"}}
		a.Sites = []string{"a", "b", "c"}
		a.Texts["host ls"], a.Texts["site ls"], a.Texts["host token ls"] = names, append(a.Sites[:3:3], "later"), phrase{"later"}
		for volume, host := range map[string]string{"prod/db": "b1", "at b": "c1", "split": "b1"} {
			c.waitCopy(t, volume, host)
		}
	}
	first := c.hosts[names[0]]
	a.Files = tree(t, m, releaseMount+"/files")
	a.Volumes = describe(t, first, placed)
	a.Sums = map[string]sums{}
	for _, v := range a.Volumes {
		if v.SizeBytes > 0 && v.SizeBytes < 1<<30 {
			for _, snapshot := range v.Snapshots {
				a.Sums[v.Name+"@"+snapshot] = c.sums(t, v, v.Name+"@"+snapshot)
			}
			for _, name := range append(v.Branches, v.Name) {
				a.Sums[name] = c.sums(t, v, name)
			}
		}
	}
	for _, v := range ask[api.List](t, first, "volume", "ls", "--trash").Volumes {
		a.Sums[v.Name] = c.sums(t, archivedVolume{Kind: api.KindVolume}, v.Name)
		a.Texts["volume ls --trash"] = phrase{v.Name}
	}
	if kill {
		for _, s := range c.hosts {
			check(t, s.Kill())
		}
	} else {
		run(t, first, "umount", releaseMount)
		for _, s := range c.hosts {
			check(t, s.Stop())
		}
	}
	tool(t, append([]string{"tar", "--exclude=*.sock", "--use-compress-program=zstd -19 --long=27", "-cSf", archive, "-C", m.dir}, names...)...)
	return a
}

// describe returns all volumes and images.
func describe(t testing.TB, s *e2e.Server, placed map[string][]string) (list []archivedVolume) {
	t.Helper()
	for _, kind := range []api.Kind{api.KindVolume, api.KindImage} {
		for _, listed := range ask[api.List](t, s, string(kind), "ls").Volumes {
			v := archivedVolume{Name: listed.Name, Kind: kind, SizeBytes: listed.SizeBytes, Placement: placed[listed.Name], Use: slices.Contains([]string{"prod/db", "split"}, listed.Name)}
			if v.SizeBytes > 0 {
				info := ask[api.Volume](t, s, string(kind), "info", v.Name)
				v.SizeBytes, v.Base = info.SizeBytes, info.Base // a list may have the exact length of a file, which check does not read
				for _, snapshot := range info.Snapshots {
					v.Snapshots = append(v.Snapshots, snapshot.Name)
				}
				if info.Where != nil {
					v.Owner, v.Branches = info.Where.Owner, info.Where.Branches
				}
			}
			list = append(list, v)
		}
	}
	return list
}

// sums reads a content at each host. A host that is not the owner may have an older one, which
// does not count.
func (c *testCluster) sums(t testing.TB, v archivedVolume, name string) sums {
	t.Helper()
	all, newest := sums{}, ""
	for _, host := range c.names {
		if out, err := c.hosts[host].Run(t.Context(), string(v.Kind), "export", name, "-"); err == nil {
			all[host] = sum(strings.NewReader(out))
			if newest == "" || host == v.Owner {
				newest = all[host]
			}
		}
	}
	if newest == "" {
		t.Fatalf("no host can read %s", name)
	}
	for host, s := range all {
		if s != newest {
			delete(all, host)
		}
	}
	return all
}
