//go:build soak

package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"scstore/internal/testkit"
)

var (
	picturesDir  = flag.String("page.pictures", "", "directory for pictures of the page")
	forManual    = flag.Bool("page.manual", false, "replace the pictures in docs")
	pagePatience = flag.Duration("page.patience", 0, "how long to wait for the page, to see a failure sooner")
)

// browser is a headless Chromium with the page of a host. It is used by keys alone, as a person may do.
type browser struct {
	t         *testing.T
	ctx       context.Context
	origin    string
	downloads string

	mu     sync.Mutex
	faults []string // errors in its console, and requests to other servers
}

// forward returns a local address whose connections lead to those that dial makes.
func forward(t *testing.T, dial func() (net.Conn, error)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { _ = l.Close() })
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // either end may go away at any time
		_ = to.Close()
	}
	go func() { // it ends with its socket
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			far, err := dial()
			if err != nil {
				_ = near.Close()
				continue
			}
			go pass(far, near)
			go pass(near, far)
		}
	}()
	return l.Addr().String()
}

// openBrowser shows the page at a local address. The test fails at its end if there were faults.
func openBrowser(t *testing.T, address string) *browser {
	t.Helper()
	b := &browser{t: t, origin: "https://" + address, downloads: t.TempDir()}
	ctx, stop := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium"),
		chromedp.NoSandbox, chromedp.IgnoreCertErrors, chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(stop)
	b.ctx, stop = chromedp.NewContext(ctx, chromedp.WithListener(b.hear))
	t.Cleanup(stop)
	t.Cleanup(func() {
		if faults := b.takeFaults(); faults != nil {
			t.Errorf("the browser reports %q", faults)
		}
	})
	b.do(chromedp.EmulateViewport(1360, 850), chromedp.Navigate(b.origin+"/"))
	_, err := chromedp.CallBrowser(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: b.downloads})
	check(t, err)
	return b
}

func (b *browser) hear(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, e.ExceptionDetails.Exception.Description)
	case *runtime.EventConsoleAPICalled:
		if e.Type == "error" {
			b.faults = append(b.faults, string(e.Args[0].Value))
		}
	case *log.EventEntryAdded:
		if e.Entry.Level == "error" {
			b.faults = append(b.faults, e.Entry.Text+" "+e.Entry.URL)
		}
	case *network.EventRequestWillBeSent:
		if url := e.Request.URL; !strings.HasPrefix(url, b.origin+"/") && !strings.HasPrefix(url, "data:") {
			b.faults = append(b.faults, "a request for "+url)
		}
	}
}

func (b *browser) takeFaults() (faults []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	faults, b.faults = b.faults, nil
	return faults
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	check(b.t, chromedp.Do(b.ctx, steps...))
}

func evaluate[T any](b *browser, script string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	check(b.t, err)
	return v
}

// text returns the text of the first element that matches.
func (b *browser) text(selector string) string {
	b.t.Helper()
	return strings.ReplaceAll(evaluate[string](b, fmt.Sprintf("document.querySelector(%q)?.innerText ?? ''", selector)), "\u00a0", " ")
}

// until waits until a script is true.
func (b *browser) until(script string) {
	b.t.Helper()
	testkit.Wait{Limit: *pagePatience, Explain: func() { b.t.Logf("the page says:\n%s", b.text("body")) }}.Until(b.t, script, func() bool {
		ok, _ := chromedp.Run(b.ctx, chromedp.Evaluate[bool]("!!("+script+")")) // it fails during a reload
		return ok
	})
}

// sees waits until the first element that matches has a text.
func (b *browser) sees(selector, text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`document.querySelector(%q)?.innerText.replaceAll('\u00a0', ' ').includes(%q)`, selector, text))
}

// lacks checks that the first element that matches has none of some texts now.
func (b *browser) lacks(selector string, texts ...string) {
	b.t.Helper()
	shown := b.text(selector)
	for _, text := range texts {
		if strings.Contains(shown, text) {
			b.t.Fatalf("the page says %q:\n%s", text, shown)
		}
	}
}

// reach presses Tab until the control with a label has the focus.
func (b *browser) reach(label string) {
	b.t.Helper()
	has := fmt.Sprintf("((e) => e?.matches('a, button, input, select, textarea, summary') && e.checkVisibility() && (e.ariaLabel ?? e.labels?.[0]?.innerText ?? e.innerText).startsWith(%q))", label)
	b.until("[...(document.querySelector('dialog[open]') ?? document).querySelectorAll('*')].some(" + has + ")")
	for range 300 {
		if evaluate[bool](b, has+"(document.activeElement)") {
			return
		}
		b.do(chromedp.KeyEvent(kb.Tab))
	}
	b.t.Fatalf("Tab does not reach %q", label)
}

// enter types into a control. Tab has selected its former text.
func (b *browser) enter(label, keys string) {
	b.t.Helper()
	b.reach(label)
	b.do(chromedp.KeyEvent(keys))
}

// press presses buttons and follows links.
func (b *browser) press(labels ...string) {
	b.t.Helper()
	for _, label := range labels {
		b.enter(label, kb.Enter)
	}
}

// fill takes pairs of a label and the keys for its control.
func (b *browser) fill(pairs ...string) {
	b.t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		b.enter(pair[0], pair[1])
	}
}

func (b *browser) chooseFile(path string) {
	b.t.Helper()
	b.reach("File")
	b.do(chromedp.SetUploadFiles("dialog input[type=file]", []string{path}))
}

// confirm checks the open dialog and the flags of the command that it shows. Then it presses its button, and waits for a note.
func (b *browser) confirm(verb, note string) {
	b.t.Helper()
	const submit = "dialog form > .buttons button:not([type])"
	b.sees(submit, verb)
	b.look("dialog-" + regexp.MustCompile(`\W+`).ReplaceAllString(b.text("dialog h2"), "-"))
	tool(b.t, "bash", "-ec", `set -o pipefail; scstore() { "$0" "$@" --help | grep "^  scstore $1 $2" || exit 1; }; `+b.text("dialog .command code"), program)
	evaluate[bool](b, fmt.Sprintf("document.querySelector('#notes').replaceChildren(), document.querySelector(%q).focus(), true", submit))
	b.do(chromedp.KeyEvent(kb.Enter))
	b.sees("#notes", note)
	evaluate[bool](b, "document.querySelector('#notes').replaceChildren(), true")
}

func (b *browser) logIn(user, password string) {
	b.t.Helper()
	b.enter("User", user)
	b.enter("Password", password+kb.Enter)
}

// look checks the page as it is, light and dark, wide and on a phone, and keeps pictures of it.
func (b *browser) look(name string) {
	b.t.Helper()
	audit, err := os.ReadFile("testdata/audit.js")
	check(b.t, err)
	for _, v := range []struct {
		name, theme   string
		width, height int64
	}{{"-dark", "dark", 1360, 850}, {"-phone", "light", 375, 740}, {"", "light", 1360, 850}} {
		b.do(chromedp.EmulateViewport(v.width, v.height))
		evaluate[string](b, fmt.Sprintf("document.documentElement.dataset.theme = %q", v.theme))
		evaluate[float64](b, "new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))") // charts follow the size
		if faults := evaluate[[]string](b, string(audit)); len(faults) > 0 {
			b.t.Errorf("%s%s: %q", name, v.name, faults[:min(len(faults), 5)])
		}
		if *picturesDir != "" {
			b.savePicture(filepath.Join(*picturesDir, name+v.name+".png"))
		}
		if file, shown := picturesOfManual[name+v.name]; shown && *forManual {
			b.savePicture(filepath.Join("../docs", file))
		}
	}
}

// picturesOfManual are the files in docs, by the names under which the tests look at the page.
var picturesOfManual = map[string]string{
	"30-": "page.png", "30--phone": "page/overview-phone.png", "30-machines-shop-front": "page/machine.png",
	"charts-dark": "page/charts-dark.png", "moving": "page/moving.png", "site-down": "page/site-down.png",
}

func (b *browser) savePicture(path string) {
	b.t.Helper()
	picture, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	check(b.t, err)
	check(b.t, os.WriteFile(path, picture, 0o644))
}
