// Package page serves the files of the web page. The page is a client of the API like any other: the files are the
// same for everybody, and hold no data of the cluster but the name of the host.
//
// The folder files has plain modules, which browsers run as they are. main.js begins; live.js keeps answers of the
// API fresh; a file in views turns them into elements; the files in actions have all that changes something.
// The folder uplot is the library that draws the charts.
//
// Invariants:
//
//	I1 The page asks no other server, and no text becomes markup. Browsers enforce both, by policy.
package page

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"os"
	"path"
	"strings"
	"time"
)

// NoVNC is the folder in which distributions install that viewer.
const NoVNC = "/usr/share/novnc"

// policy is the content security policy (I1). noVNC draws pictures from data: addresses.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

var (
	//go:embed files
	files embed.FS
	//go:embed index.html
	indexText string
	index     = template.Must(template.New("index").Parse(indexText))
)

// types has the kinds of files that are served. The system's table of types is not asked: it may lack them.
var types = map[string]string{
	".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml", ".html": "text/html; charset=utf-8",
}

// Page serves / and the paths below /page/. Safe for concurrent use.
type Page struct {
	host  string
	noVNC fs.FS
}

// New returns the page of a host. It offers screens of VMs while the folder noVNC has that viewer.
func New(host, noVNC string) *Page { return &Page{host, os.DirFS(noVNC)} }

// ServeHTTP serves one file. Browsers ask whether it has changed at each load, so an upgrade shows at once.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, content, err := p.file(r.URL.Path, r.TLS != nil)
	if err != nil || types[path.Ext(name)] == "" {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", types[path.Ext(name)])
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(content)))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}

// file returns the file at a path. Only connections with TLS have accounts; behind a proxy, the browser cannot tell.
func (p *Page) file(at string, accounts bool) (name string, content []byte, err error) {
	if at == "/" {
		_, absent := fs.Stat(p.noVNC, "core/rfb.js")
		var text bytes.Buffer
		err = index.Execute(&text, struct {
			Host             string
			Screen, Accounts bool
		}{p.host, absent == nil, accounts})
		return "index.html", text.Bytes(), err
	}
	if name, ok := strings.CutPrefix(at, "/page/novnc/"); ok && path.Ext(name) == ".js" {
		content, err = fs.ReadFile(p.noVNC, name)
		return name, content, err
	}
	name = "files" + strings.TrimPrefix(at, "/page")
	content, err = files.ReadFile(name)
	return name, content, err
}
