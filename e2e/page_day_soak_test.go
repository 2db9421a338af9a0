//go:build soak

package e2e_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"scstore/internal/testkit"
)

// keeperSector is a system that keeps one letter in the second sector of its disk. A letter on the serial line replaces
// it, and a question mark reads it from the disk. The answer to both is "=" and the letter.
const keeperSector = "\x31\xc0\x8e\xd8\x8e\xc0\xfb\xb8\x01\x02" + // xor ax, ax; mov ds, ax; mov es, ax; sti; mov ax, 0x201
	"\xbb\x00\x7e\xb9\x02\x00\xba\x80\x00\xcd\x13" + // disk: mov bx, 0x7e00; mov cx, 2; mov dx, 0x80; int 0x13
	"\xba\xf8\x03\xb0\x3d\xee\xa0\x00\x7e\xee" + // mov dx, 0x3f8; mov al, '='; out dx, al; mov al, [0x7e00]; out dx, al
	"\xf4\xba\xfd\x03\xec\xa8\x01\x74\xf7\xba\xf8\x03\xec" + // wait: hlt; mov dx, 0x3fd; in al, dx; test al, 1; jz wait; mov dx, 0x3f8; in al, dx
	"\xb4\x02\x3c\x3f\x74\x05\xa2\x00\x7e\xb4\x03" + // mov ah, 2; cmp al, '?'; je go; mov [0x7e00], al; mov ah, 3
	"\xb0\x01\xeb\xcf" // go: mov al, 1; jmp disk

// installerSector writes the sector behind it to the beginning of the disk, and boots again:
//
//	xor ax, ax; mov es, ax; mov ax, 0x301; mov bx, 0x7e00; mov cx, 1; mov dx, 0x80; int 0x13; int 0x19
const installerSector = "\x31\xc0\x8e\xc0\xb8\x01\x03\xbb\x00\x7e\xb9\x01\x00\xba\x80\x00\xcd\x13\xcd\x19"

// keeperISO returns a bootable CD that installs keeperSector.
func keeperISO(t *testing.T) string {
	boot, content, iso := make([]byte, 2048), t.TempDir(), filepath.Join(t.TempDir(), "keeper.iso")
	copy(boot, installerSector)
	copy(boot[512:], keeperSector)
	copy(boot[1022:], "\x55\xaa")
	check(t, os.WriteFile(filepath.Join(content, "boot"), boot, 0o644))
	tool(t, "xorriso", "-as", "mkisofs", "-quiet", "-b", "boot", "-no-emul-boot", "-boot-load-size", "4", "-o", iso, content)
	return iso
}

// askKeeper opens the console from the page of a VM, sends a key until the guest answers with a letter, and returns.
func (b *browser) askKeeper(key, letter string) {
	b.t.Helper()
	b.press("Console")
	b.reach("Keys for the console")
	first := ""
	testkit.Wait{Every: 300 * time.Millisecond, Explain: func() { b.t.Log(b.text("body")) }}.Until(b.t, "the guest has the letter "+letter, func() bool {
		text := strings.TrimSpace(b.text("pre"))
		if first == "" {
			first = text // the console begins with earlier output
		}
		if text != first && strings.HasSuffix(text, "="+letter) {
			return true
		}
		b.do(chromedp.KeyEvent(key))
		return false
	})
	b.do(chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift)), chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift)))
	b.press("Back to the VM")
	// As long as the console is shown, a Tab that looks for the next control can reach the guest, which stores it as its letter.
	b.until("!document.querySelector('.terminal')")
}

// behindProxy returns the address at which a reverse proxy serves a page below a path, and nothing outside of it.
func behindProxy(t *testing.T, address string) string {
	const path = "/tools/scstore"
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: address})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	server := httptest.NewTLSServer(http.StripPrefix(path, proxy))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String() + path
}

func TestPage_ADaysWork(t *testing.T) {
	s, iso := startEmptyPageSites(t), keeperISO(t)
	ann := s.browse("ann")
	ann.look("empty")
	installOnThePage(ann, iso, "")
	goBackOnThePage(ann, "web")

	ann.press("Networks", "Create a network")
	ann.fill("Name", "shopnet")
	ann.confirm("Create", "was created")
	ann.press("Accounts", "Create a project")
	ann.fill("Name", "shop", "VMs", "2", "Memory", "1GB", "May use network shopnet", " ")
	ann.confirm("Create", "was saved")
	ann.sees("main", "0 of 2")
	ann.press("Add a user")
	ann.fill("Name", "bob", "Password", pagePassword, "Repeat", pagePassword, "Role", "operator")
	ann.confirm("Add", "was added")

	s.address = behindProxy(t, s.address)
	bob := s.browse("bob")
	installOnThePage(bob, iso, "shop/")
	goBackOnThePage(bob, "shop/web")
	bob.sees("main", "in shopnet")
	bob.press("Disks and network")
	bob.sees("main", "Add a rule")
	bob.lacks("main", "Attach a public address", "Forward a port")

	ann.press("Hosts", "nyc1", "Drain", "Dry run")
	ann.sees("dialog", "2 VMs")
	ann.confirm("Drain", "can be switched off")
	ann.sees("main", "This host holds copies that no other host takes over")
	ann.sees("time-chart", "Busy")
	ann.look("drained")
	check(t, s.Kill("nyc"))
	bob.askKeeper("?", "a")
	ann.press("VMs", "web")
	ann.askKeeper("?", "a")
	ann.press("Charts")
	ann.sees("main", "The measurements of nyc/nyc1 are missing")
	ann.sees("time-chart", "Busy")
	ann.look("charts")
}

// installOnThePage leaves the page of a protected VM at nyc, whose guest has the letter a.
func installOnThePage(b *browser, iso, project string) {
	b.press("Images", "Upload an image")
	b.chooseFile(iso)
	b.confirm("Upload", project+"keeper.iso was uploaded")
	b.press("Create a VM from")
	b.fill("Name", "web", "Disk size", "20GB", "Memory", "32 MB", "Site", "fra", "Keep restore points", "2 days")
	b.confirm("Create", "VM "+project+"web was created. Open its screen")
	b.sees("main", "fra/fra1")
	b.sees("main .lead", "unprotected")
	b.askKeeper("a", "a")
	b.press("Edit")
	b.fill("CD drive", "empty")
	b.confirm("Save", "was changed")
	b.press("Protect")
	b.fill("Or a number of copies", "2", "Replication", "Sync", "Failover", "Auto")
	b.press("Dry run")
	b.confirm("Protect", "was saved")
	b.sees("main .lead", "automatic failover")
	b.press("Migrate")
	b.fill("To", "nyc")
	b.confirm("Migrate", "has moved to nyc/nyc1")
}

// goBackOnThePage undoes a write with a rollback, and a removal with the trash.
func goBackOnThePage(b *browser, name string) {
	b.sees("main", "Roll back to this moment")
	before := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(before))
	b.askKeeper("b", "b")
	b.until(fmt.Sprintf(`new Date(document.querySelector('.timeline').ariaValueText.replace(/\s/, 'T')) >= %d`, before.UnixMilli()))
	evaluate[bool](b, fmt.Sprintf("Object.assign(document.querySelector('.picker input'), {value: %q}).dispatchEvent(new Event('change'))", before.Format("2006-01-02T15:04:05")))
	b.until("((e) => e.ariaValueNow !== e.ariaValueMax)(document.querySelector('.timeline'))")
	b.look("timeline")
	b.press("Roll back to this moment")
	b.sees("dialog", "would be replaced")
	b.confirm("Roll back", "was rolled back")
	b.askKeeper("?", "a")

	b.press("Remove")
	b.sees("dialog", "It stays in the trash")
	b.lacks("dialog", "at once")
	b.confirm("Remove", "was removed")
	b.sees("main", "There are no VMs")
	b.press("Trash", "Undelete "+name)
	b.confirm("Undelete", "is back")
	b.press("Start")
	b.confirm("Start", "was started")
	b.askKeeper("?", "a")
}

func TestPage_NamesUsersAndWhatADrainedHostStillHolds(t *testing.T) {
	s := startEmptyPageSites(t)
	at(t, s.Sites, "fra", "volume", "create", "db", "--size", "1M")
	at(t, s.Sites, "fra", "placement", "set", "db", "--replicas", "fra,nyc")
	check(t, dial(t, s.Host("fra").URL("db")).WriteAt(t.Context(), []byte("data"), 0, 0))
	waitCurrent(t, s.Sites, "fra", "db", "nyc")
	ann := s.browse("ann")
	ann.press("Volumes")
	ann.sees("main", fmt.Sprintf("(pid %d) at fra1", os.Getpid()))
	at(t, s.Sites, "fra", "host", "drain", "nyc1")
	ann.press("Hosts", "nyc1")
	ann.sees("main", "This host holds copies that no other host takes over")
	ann.lacks("main", "Nothing depends on this host")
	at(t, s.Sites, "fra", "volume", "rm", "db", "--force", "--purge")
	ann.sees("main", "Nothing depends on this host")
}
