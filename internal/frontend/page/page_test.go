package page

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func get(p *Page, target, etag string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(http.MethodGet, target, nil), httptest.NewRecorder()
	r.Header.Set("If-None-Match", etag)
	p.ServeHTTP(w, r)
	return w
}

func TestPage_ServesItsFilesAndNoOthers(t *testing.T) {
	dir := t.TempDir()
	viewer := filepath.Join(dir, "novnc")
	p := New("<b>", viewer)
	first := get(p, "/", "")
	if text := first.Body.String(); !strings.Contains(text, `data-host="&lt;b&gt;" data-screen="false"`) || first.Header().Get("Content-Security-Policy") != policy {
		t.Errorf("%v\n%s", first.Header(), text)
	}
	if code := get(p, "/", first.Header().Get("ETag")).Code; code != http.StatusNotModified {
		t.Errorf("the same page again: %d", code)
	}
	for _, name := range []string{"secret.js", "novnc/core/rfb.js", "novnc/vnc.html"} {
		if err := os.MkdirAll(filepath.Join(viewer, "core"), 0o755); err != nil || os.WriteFile(filepath.Join(dir, name), nil, 0o644) != nil {
			t.Fatal(name, err)
		}
	}
	if text := get(p, "/", first.Header().Get("ETag")).Body.String(); !strings.Contains(text, `data-screen="true"`) {
		t.Errorf("with a viewer: %s", text)
	}
	for target, want := range map[string]int{
		"/page/main.js": 200, "/page/novnc/core/rfb.js": 200,
		"/page/": 404, "/page/views": 404, "/page/none.js": 404, "/page/novnc/vnc.html": 404, "/page/novnc/../secret.js": 404, "/page/novnc/%2e%2e/secret.js": 404,
	} {
		if code := get(p, target, "").Code; code != want {
			t.Errorf("%s: %d, want %d", target, code, want)
		}
	}
}

// modules calls f with the name and the text of each module.
func modules(t *testing.T, f func(name, text string)) {
	top, _ := fs.Glob(files, "files/*.js") // the patterns are valid
	views, _ := fs.Glob(files, "files/views/*.js")
	actions, _ := fs.Glob(files, "files/actions/*.js")
	for _, name := range slices.Concat(top, views, actions) {
		text, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		f(name, string(text))
	}
}

// Nothing compiles the modules, so this is their linker.
func TestModules_ImportWhatExists(t *testing.T) {
	modules(t, func(name, text string) {
		for _, m := range regexp.MustCompile(`import \{ (.*) \} from '(.*)'`).FindAllStringSubmatch(text, -1) {
			other, err := files.ReadFile(path.Join(path.Dir(name), m[2]))
			for symbol := range strings.SplitSeq(m[1], ", ") {
				if !regexp.MustCompile(`export (const|class|(async )?function\*?) `+symbol+`\b`).Match(other) || strings.Count(text, symbol) < 2 {
					t.Errorf("%s imports %s, which %s lacks, or which it does not use: %v", name, symbol, m[2], err)
				}
			}
		}
		if found := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|eval\(`).FindString(text); found != "" {
			t.Errorf("%s has %s (I1)", name, found)
		}
	})
}
