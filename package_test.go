package scstore_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/testkit"
)

// debian runs the scripts of the package with the real deb-systemd-invoke, in mounts of their own. The programs that
// would change the machine only log their arguments.
type debian struct {
	t   *testing.T
	dir string
}

const (
	serviceFlags = "--config /etc/scstore/other.yaml --quiet"
	localProfile = "etc/apparmor.d/local/usr.bin.swtpm"
)

func newDebian(t *testing.T) debian {
	d := debian{t, t.TempDir()}
	d.program("bin/systemctl", `case "$*" in
*is-enabled*) echo enabled ;;
*is-active*) ! grep -q 'systemctl stop' $LOG ;;
show*) echo '{ path=/usr/bin/scstore ; argv[]=/usr/bin/scstore serve `+serviceFlags+` ; ignore_errors=no ; pid=0 }' ;;
esac`)
	for _, name := range []string{"bin/scstore", "bin/systemd-sysusers", "bin/aa-enabled", "sbin/apparmor_parser", "sbin/policy-rc.d"} {
		d.program(name, "")
	}
	d.write("etc/apparmor.d/usr.bin.swtpm", "")
	return d
}

func (d debian) write(name, content string) {
	d.t.Helper()
	path := filepath.Join(d.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), testkit.WriteProgram(path, []byte(content))); err != nil {
		d.t.Fatal(err)
	}
}

func (d debian) read(name string) string {
	d.t.Helper()
	content, err := os.ReadFile(filepath.Join(d.dir, name))
	if err != nil {
		d.t.Fatal(err)
	}
	return string(content)
}

func (d debian) program(name, script string) {
	d.write("usr/"+name, "#!/bin/sh\necho \"${0##*/} $*\" >>$LOG\n"+script+"\n")
}

// run returns what a script has printed, and the commands that it has run.
func (d debian) run(script, action string) (said, ran string) {
	d.t.Helper()
	const mounts = `mount -t overlay -o lowerdir=$0/usr:/usr none /usr; mount -t overlay -o lowerdir=$0/etc:/etc none /etc
mount --bind $0/etc/apparmor.d /etc/apparmor.d; mount -t tmpfs none /run; mount -t tmpfs none /var/lib
[ ! -d /etc/libvirt ] || mount -t tmpfs none /etc/libvirt
mkdir -p /run/systemd/system /var/lib/scstore; exec sh scripts/package/$1 $2`
	d.write("log", "")
	cmd := exec.CommandContext(d.t.Context(), "unshare", "--mount", "sh", "-ec", mounts, d.dir, script, action)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "LOG=" + filepath.Join(d.dir, "log")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s %s: %v: %s", script, action, err, out)
	}
	return string(out), d.read("log")
}

func TestDeb_ScriptsObeyPolicyRcD(t *testing.T) {
	for _, c := range []struct{ script, action, command string }{
		{"postinst", "configure", " restart scstore.service"}, {"postinst", "abort-remove", " restart scstore.service"}, {"prerm", "remove", " stop scstore.service"},
	} {
		for policy, allowed := range map[string]bool{"exit 0": true, "exit 101": false} {
			d := newDebian(t)
			d.program("sbin/policy-rc.d", policy)
			if said, ran := d.run(c.script, c.action); strings.Contains(ran, c.command) != allowed || !allowed && strings.Contains(said, "no disks") {
				t.Errorf("%s %s with a policy of %q says %q, and runs:\n%s", c.script, c.action, policy, said, ran)
			}
		}
	}
}

func TestDeb_WrongSettingsLeaveTheOldProcessRunning(t *testing.T) {
	d := newDebian(t)
	d.program("bin/scstore", "echo 'unknown key qiet' >&2; exit 2")
	said, ran := d.run("postinst", "configure")
	if strings.Contains(ran, "restart") || !strings.Contains(ran, "scstore serve --check "+serviceFlags+"\n") || !strings.Contains(said, "qiet") || !strings.Contains(said, "NOT restarted") {
		t.Errorf("it says %q, and runs:\n%s", said, ran)
	}
}

func TestDeb_AddsItsRulesForSwtpmOnceAndTakesThemBack(t *testing.T) {
	const theirs = "/srv/tpm/** rwk,"
	d := newDebian(t)
	d.write(localProfile, theirs)
	_, ran := d.run("postinst", "configure")
	first := d.read(localProfile)
	if d.run("postinst", "configure"); !strings.Contains(ran, "apparmor_parser -r") || !strings.Contains(first, "/var/lib/scstore/vms") || d.read(localProfile) != first {
		t.Errorf("the rules are %q, and then %q; it runs:\n%s", first, d.read(localProfile), ran)
	}
	if d.run("postrm", "purge"); d.read(localProfile) != theirs+"\n" {
		t.Errorf("a purge leaves %q", d.read(localProfile))
	}
}
