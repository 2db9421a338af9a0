package e2e_test

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// releaseData has a folder for each release whose format was new. It is named after the commit,
// and has archives of the folders of hosts, a manifest of what is in them, and a contract.
const (
	releaseData   = "testdata/release"
	manifestName  = "manifest.json"
	archiveSuffix = ".tar.zst"
)

// archived is one archive of a release: what must be found in the folders of its hosts.
type archived struct {
	Hosts   []string          `json:"hosts"` // each has a folder of this name
	Sites   []string          `json:"sites"`
	Volumes []archivedVolume  `json:"volumes"` // and images: all that there are
	Sums    map[string]sums   `json:"sha"`     // by the name of a volume, snapshot or branch
	Files   map[string][]any  `json:"files"`   // below files/ of the mount: see tree
	Texts   map[string]phrase `json:"texts"`   // by command
}

type (
	sums   map[string]string // SHA-256 of the content that each host serves
	phrase []string          // parts of the output
)

type archivedVolume struct {
	Name      string   `json:"name"`
	Kind      api.Kind `json:"kind"`
	SizeBytes int64    `json:"size"`
	Base      string   `json:"base"`
	Snapshots []string `json:"snapshots"`
	Owner     string   `json:"owner"`
	Branches  []string `json:"branches"`
	Use       bool     `json:"use"`                 // take a snapshot and move it to each site
	Placement []string `json:"placement,omitempty"` // words of placement get
}

// newRelease is a commit that is recorded before the tests: make release-data.
var newRelease = flag.String("release.commit", "", "record this commit in "+releaseData)

// TestRelease_FoldersOpenWhole starts this program on the folders that the first release left when it was killed.
func TestRelease_FoldersOpenWhole(t *testing.T) {
	t.Parallel()
	checkFolders(t, killedInFirstRelease)
}

func killedInFirstRelease(commit, name string) bool {
	return commit == firstRelease && strings.HasSuffix(name, "-killed")
}

//test:slow
func TestRelease_OtherFoldersOpenWhole(t *testing.T) {
	t.Parallel()
	if *newRelease != "" {
		makeRelease(t, *newRelease)
	}
	checkFolders(t, func(commit, name string) bool { return !killedInFirstRelease(commit, name) })
}

func checkFolders(t *testing.T, wanted func(commit, name string) bool) {
	manifests, err := filepath.Glob(filepath.Join(releaseData, "*", manifestName))
	check(t, err)
	if len(manifests) == 0 {
		t.Fatalf("%s has no release", releaseData)
	}
	for _, manifest := range manifests {
		if _, err := os.Stat(filepath.Join(filepath.Dir(manifest), checkerName)); err == nil {
			continue // see runChecker
		}
		text, err := os.ReadFile(manifest)
		check(t, err)
		var all map[string]archived
		check(t, json.Unmarshal(text, &all))
		dir := filepath.Dir(manifest)
		for name, want := range all {
			if !wanted(filepath.Base(dir), name) {
				continue
			}
			t.Run(filepath.Base(dir)+" "+name, func(t *testing.T) {
				t.Parallel()
				m := newMachine(t, "another")
				check(t, unpack(filepath.Join(dir, name+archiveSuffix), m.dir))
				want.check(t, m, program)
			})
		}
	}
}

// unpack writes the files of an archive below dir. Blocks of zeros become holes.
func unpack(archive, dir string) (err error) {
	cmd := exec.Command("zstd", "-dc", "--long=27", archive)
	said := new(lockedText)
	cmd.Stderr = said
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = e2e.StartChild(cmd)
	}
	if err != nil {
		return err
	}
	defer func() {
		_ = stdout.Close()
		if failed := cmd.Wait(); err == nil && failed != nil {
			err = fmt.Errorf("unpack %s: %w: %s", archive, failed, said)
		}
	}()
	for r := tar.NewReader(stdout); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, stdout) // the end of the archive
			return err
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", archive, err)
		}
		name := filepath.Join(dir, filepath.Clean("/"+h.Name))
		switch h.Typeflag {
		case tar.TypeDir:
			err = os.MkdirAll(name, h.FileInfo().Mode().Perm())
		case tar.TypeReg, tar.TypeGNUSparse:
			err = writeSparse(name, r, h)
		default:
			err = fmt.Errorf("%s in %s has type %c", h.Name, archive, h.Typeflag)
		}
		if err != nil {
			return err
		}
	}
}

func writeSparse(name string, r io.Reader, h *tar.Header) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, h.FileInfo().Mode().Perm())
	if err != nil {
		return err
	}
	block, zeros := make([]byte, 64*kib), make([]byte, 64*kib)
	for off := int64(0); off < h.Size && err == nil; off += int64(len(block)) {
		n := min(h.Size-off, int64(len(block)))
		_, err = io.ReadFull(r, block[:n])
		if err == nil && !bytes.Equal(block[:n], zeros[:n]) {
			_, err = f.WriteAt(block[:n], off)
		}
	}
	return errors.Join(err, f.Truncate(h.Size), f.Close())
}

// check starts hosts on the folders in the machine, and compares all that they have.
func (a archived) check(t *testing.T, m *machine, program string) {
	c := &testCluster{m: m, names: a.Hosts, program: m.install(t, program, "scstore"), hosts: map[string]*e2e.Server{}}
	t.Cleanup(func() { c.end(t) })
	c.startAll(t)
	first := c.hosts[a.Hosts[0]]
	a.checkNames(t, first)
	for _, v := range a.Volumes {
		if v.SizeBytes > 0 { // there is nothing to say of an empty file
			v.check(t, first)
		}
	}
	a.checkContents(t, c.hosts)
	a.checkMount(t, m, first)
	for command, words := range a.Texts {
		out := run(t, first, strings.Fields(command)...)
		for _, word := range words {
			if !strings.Contains(out, word) {
				t.Errorf("%s does not say %q, but\n%s", command, word, out)
			}
		}
	}
	a.use(t, first)
	for _, name := range a.Hosts {
		if out, err := c.hosts[name].Run(t.Context(), "doctor"); err != nil {
			t.Errorf("doctor at %s: %v\n%s", name, err, out)
		}
	}
	for _, name := range a.Hosts {
		check(t, c.hosts[name].Stop())
	}
	for _, name := range a.Hosts {
		if out, err := toolError(t, c.program, "doctor", "--dir", c.folder(name)); err != nil {
			t.Errorf("doctor --dir at %s: %v\n%s", name, err, out)
		}
	}
}

// ask runs a command with --json and returns its result.
func ask[T any](t testing.TB, s *e2e.Server, args ...string) (v T) {
	t.Helper()
	return decoded[T](t, run(t, s, append([]string{"--json"}, args...)...))
}

func decoded[T any](t testing.TB, text string) (v T) {
	t.Helper()
	check(t, json.Unmarshal([]byte(text), &v))
	return v
}

// sorted returns a sorted copy, never nil.
func sorted(list []string) []string { return slices.Sorted(slices.Values(append([]string{}, list...))) }

// differs reports a difference between what an archive should have and what it has.
func differs(t testing.TB, what string, got, want any) {
	t.Helper()
	if g, w := fmt.Sprintf("%#v", got), fmt.Sprintf("%#v", want); g != w {
		t.Errorf("%s: got %s, want %s", what, g, w)
	}
}

func (a archived) checkNames(t testing.TB, s *e2e.Server) {
	t.Helper()
	for _, kind := range []api.Kind{api.KindVolume, api.KindImage} {
		var got, want []string
		for _, v := range ask[api.List](t, s, string(kind), "ls").Volumes {
			got = append(got, v.Name)
		}
		for _, v := range a.Volumes {
			if v.Kind == kind {
				want = append(want, v.Name)
			}
		}
		differs(t, string(kind)+"s", sorted(got), sorted(want))
	}
}

func (v archivedVolume) check(t testing.TB, s *e2e.Server) {
	t.Helper()
	got := ask[api.Volume](t, s, string(v.Kind), "info", v.Name)
	var snapshots []string
	for _, s := range got.Snapshots {
		snapshots = append(snapshots, s.Name)
	}
	where := api.Where{}
	if got.Where != nil {
		where = *got.Where
	}
	differs(t, v.Name+": size", got.SizeBytes, v.SizeBytes)
	differs(t, v.Name+": base", got.Base, v.Base)
	differs(t, v.Name+": snapshots", sorted(snapshots), sorted(v.Snapshots))
	differs(t, v.Name+": owner", where.Owner, v.Owner)
	differs(t, v.Name+": branches", sorted(where.Branches), sorted(v.Branches))
	if len(v.Placement) > 0 {
		out := run(t, s, "placement", "get", v.Name)
		for _, word := range v.Placement {
			if !strings.Contains(out, word) {
				t.Errorf("%s: the placement has no %q:\n%s", v.Name, word, out)
			}
		}
	}
}

// checkContents reads everything at each host that had it.
func (a archived) checkContents(t *testing.T, hosts map[string]*e2e.Server) {
	t.Helper()
	for name, at := range a.Sums {
		kind := api.KindVolume
		if slices.ContainsFunc(a.Volumes, func(v archivedVolume) bool { return v.Name == name && v.Kind == api.KindImage }) {
			kind = api.KindImage
		}
		for host, want := range at {
			testkit.Eventually(t, fmt.Sprintf("%s at %s has the content %s", name, host, want), func() bool {
				out, err := hosts[host].Run(t.Context(), string(kind), "export", name, "-")
				return err == nil && sum(strings.NewReader(out)) == want
			})
		}
	}
}

// sum returns the SHA-256 of what is left to read from a buffer.
func sum(r io.Reader) string {
	h := sha256.New()
	_, _ = io.Copy(h, r) // neither side fails
	return hex.EncodeToString(h.Sum(nil))
}

// checkMount compares the files of the mount, and writes one.
func (a archived) checkMount(t *testing.T, m *machine, s *e2e.Server) {
	t.Helper()
	run(t, s, "mount", releaseMount)
	got := tree(t, m, releaseMount+"/files")
	for name, want := range a.Files {
		differs(t, "file "+name, got[name], want)
	}
	out := m.run(t, "sh", "-ec", `cd "$1"/files; echo new >new; sync new; cat new`, "sh", releaseMount)
	differs(t, "a new file", out, "new\n")
	run(t, s, "umount", releaseMount)
}

// tree returns the files below a folder of the machine, by name: kind, mode, size, and the sum of
// the content or the target of the link; then the users' own extended attributes, if there are
// any. Another program reads them: one that reads its own mount can block itself.
func tree(t testing.TB, m *machine, dir string) map[string][]any {
	t.Helper()
	files := map[string][]any{}
	packed(t, m, dir, func(h *tar.Header, content io.Reader) {
		kind, what := "file", ""
		switch h.Typeflag {
		case tar.TypeDir:
			kind = "folder"
		case tar.TypeSymlink:
			kind, what = "link", h.Linkname
		default:
			what = sum(content)
		}
		entry := []any{kind, fmt.Sprintf("0o%o", h.Mode&0o7777), float64(h.Size), what} // a number as in JSON
		own := map[string]any{}
		for key, value := range h.PAXRecords {
			if name, ok := strings.CutPrefix(key, xattrRecord); ok && !strings.HasPrefix(name, "user.scstore.") {
				own[name] = value
			}
		}
		if len(own) > 0 {
			entry = append(entry, own)
		}
		files[filepath.Clean(h.Name)] = entry
	})
	delete(files, ".")
	return files
}

// xattrRecord begins the names of extended attributes in an archive.
const xattrRecord = "SCHILY.xattr."

// packed calls f with each file of a folder of the machine.
func packed(t testing.TB, m *machine, dir string, f func(h *tar.Header, content io.Reader)) {
	t.Helper()
	r := tar.NewReader(strings.NewReader(m.run(t, "tar", "--format=posix", "--xattrs", "--xattrs-include=user.*", "--hard-dereference", "-C", dir, "-cf", "-", ".")))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		check(t, err)
		f(h, r)
	}
}

// use takes a snapshot of volumes, and moves them to each site and back.
func (a archived) use(t testing.TB, s *e2e.Server) {
	t.Helper()
	for _, v := range a.Volumes {
		if !v.Use {
			continue
		}
		run(t, s, "volume", "snapshot", v.Name+"@after-the-update")
		if len(a.Sites) > 1 {
			for _, site := range append(a.Sites[1:len(a.Sites):len(a.Sites)], a.Sites[0]) {
				run(t, s, "volume", "move", v.Name, "--to", site)
			}
		}
	}
}
