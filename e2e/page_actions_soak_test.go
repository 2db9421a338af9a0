//go:build soak

package e2e_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/api"
)

// shows checks that the output of a command has a text, or lacks one that begins with an exclamation mark.
func (s pageSites) shows(command string, texts ...string) {
	s.t.Helper()
	out := s.run(strings.Fields(command)...)
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(out, text) == absent {
			s.t.Errorf("scstore %s: %q should be absent: %v\n%s", command, text, absent, out)
		}
	}
}

// act opens a dialog, fills in pairs of a label and its keys, and confirms it.
func (b *browser) act(button, verb, note string, fields ...string) {
	b.t.Helper()
	b.press(button)
	b.fill(fields...)
	b.confirm(verb, note)
}

// tryAndAct is act for a dialog whose dry run does not begin by itself.
func (b *browser) tryAndAct(button, verb, note string, fields ...string) {
	b.t.Helper()
	b.press(button)
	b.fill(fields...)
	b.press("Dry run")
	b.confirm(verb, note)
}

func TestPage_ChangesMachines(t *testing.T) {
	s := startPageSites(t)
	b := s.browse("ann")
	b.press("Networks")
	b.act("Create a network", "Create", "was created", "Name", "blue")
	b.act("Edit blue", "Save", "was changed", "Name servers", "10.20.0.53", "Give guests", " ")
	b.act("Add an address", "Add", "was added", "IPv4", "203.0.113.7")
	b.press("VMs", "Create a VM")
	b.fill("Name", "db", "Memory", "32M", "Site", "fra", "Protection", "Auto", "Start the VM", " ", "More options", " ", "User data", "#cloud-config\rhostname: grüß")
	b.confirm("Create", "VM db was created.")
	b.sees("main", "takes over")
	s.shows("vm info db", "fra/fra1", "anywhere", "takes over")
	if seed := s.exported("db.seed"); !bytes.Contains(seed, []byte("#cloud-config\nhostname: grüß")) {
		t.Error("the seed lacks the user data")
	}
	b.act("Edit", "Save", "was changed", "Processors", "2", "Description", "<b>main</b>", "Tags", "prod, sql")
	b.press("Disks and network")
	b.act("Add a disk", "Add", "is now a disk", "Size", "1,5 GiB")
	b.act("Grow db.disk2", "Grow", "now has 3 GiB", "New size", "3gb")
	b.act("Add a rule", "Add", "was added", "Traffic", "tcp/5432", "Remote", "10.0.0.0/8")
	b.act("Attach a public address", "Attach", "was attached")
	b.act("Forward a port", "Forward", "is forwarded", "Port at the hosts", "2222")
	b.act("Add a card", "Add", "has a card in network blue")
	b.sees("main", "Firewall in blue")
	b.look("devices")
	s.shows("vm info db --json", "db.disk2", "3221225472", "203.0.113.7", "blue", "sql")
	s.shows("net ls --json", "tcp/5432", "2222", "10.20.0.53")
	b.act("Snapshot", "Take", "was taken", "Name", "both")
	b.act("Remove the rule", "Remove", "was removed")
	b.act("Stop forwarding", "Stop", "no longer")
	b.act("Detach the public", "Detach", "was detached")
	b.act("Remove the card in blue", "Remove", "was removed")
	b.press("Summary")
	b.act("Remove the snapshot both", "Remove", "was removed")
	s.shows("volume ls --json", `!"both"`)
	b.press("Disks and network")
	b.act("Detach db.disk2", "Detach", "was detached")
	s.shows("vm info db", "!db.disk2", "!203.0.113.7", "!blue")
	s.shows("net ls --json", "!tcp/5432", `!"exposed"`)
	cloneAndChangeSeveral(s, b)
}

// cloneAndChangeSeveral begins at the page of the VM db.
func cloneAndChangeSeveral(s pageSites, b *browser) {
	b.press("Clone")
	b.fill("Name", "db\r")
	b.sees("dialog [role=alert]", "exists")
	b.takeFaults() // the refusal
	s.shows("vm info db", "!clone-")
	b.press("Cancel", "Summary", "Protect")
	b.fill("Or a number", "1", "Replication", "Async", "Failover", "Manual")
	b.press("Dry run")
	b.sees("dialog", "It would lose 1 of its 2 copies, synchronous replication, automatic failover")
	b.press("Cancel")
	b.act("Clone", "Clone", "db-clone was created")

	s.run("vm", "create", "other", "--image", "echo", "--memory", "32M")
	b.press("VMs")
	b.sees("table", "other")
	b.fill("Select all", " ", "Filter", "db") // the filter takes the third VM out of the selection
	b.sees(".marked", "2 selected")
	b.look("several")
	b.act("Start", "Start", "2 succeeded.")
	b.act("Migrate", "Migrate", "2 succeeded.", "To", "nyc")
	s.shows("vm ls --site nyc --state running", "db ", "db-clone", "!other")
	b.press("db-clone")
	b.act("Pause", "Pause", "is paused")
	b.act("Resume", "Resume", "was started")
	b.act("Restart", "Restart", "was restarted", "Cut the power", " ")
	b.press("VMs")
	b.fill("Select db", " ")
	b.sees(".marked", "1 selected")
	b.act("Remove", "Remove", "db-clone was removed")
	b.press("Trash")
	b.act("Delete permanently", "Delete", "was deleted")
	s.shows("trash ls", "!db-clone")
	b.press("Networks")
	b.act("Remove blue", "Remove", "was removed")
	b.act("Remove 203", "Remove", "was removed")
}

// exported returns the content of a volume.
func (s pageSites) exported(name string) []byte {
	file := filepath.Join(s.t.TempDir(), "exported")
	s.run("volume", "export", name, file)
	content, err := os.ReadFile(file)
	check(s.t, err)
	return content
}

func TestPage_KeepsAndRestoresData(t *testing.T) {
	s := startPageSites(t)
	b := s.browse("ann")
	qemuIO := func(name, command string) { tool(t, "qemu-io", "-f", "raw", "-c", command, s.Host("ams").URL(name)) }
	b.press("Backups")
	b.act("Add a target", "Add", "was added", "Name", "vault", "Location", t.TempDir(), "I have saved", " ")
	b.press("Volumes")
	b.act("Create a volume", "Create", "was created", "Name", "data", "Size", "8M")
	qemuIO("data", "write -P 1 0 1M")
	b.press("data")
	b.act("Snapshot", "Take", "was taken", "Name", "one")
	qemuIO("data", "write -P 2 0 1M")
	b.act("Roll back to the snapshot one", "Roll back", "was rolled back")
	qemuIO("data", "read -P 1 0 1M")
	b.act("Clone this moment", "Clone", "was created")
	qemuIO("data-clone", "read -P 2 0 1M")
	b.act("Rename", "Rename", "now named", "New name", "second")
	b.act("Move", "Move", "has moved to fra")
	b.act("Remove", "Remove", "was removed")

	s.run("vm", "create", "web", "--volume", "data", "--memory", "32M")
	b.press("Policies")
	b.tryAndAct("Change the retention of /", "Save", "was saved", "Number of daily", "14")
	b.tryAndAct("Change the backups of /", "Save", "was saved")
	b.sees("main", "restore points for 7 d, 14 daily snapshots")
	b.press("VMs", "web")
	b.act("Back up now", "Back up", "is backed up")
	b.sees("main .lead", "backup only") // the copy that the clone has left at fra does not count
	b.act("Drill", "Run", "", "Boot from", "the backup")
	b.sees(".job", "waiting for the guests") // its disk has no system
	b.act("Cancel", "Cancel the job", "is ending")
	b.until("!document.querySelector('.job')")
	b.press("Backups", "vault")
	b.act("Verify web", "Verify", "No damage")
	b.act("Restore web", "Restore", "can be used now")
	qemuIO(vmInfo(t, s.run, "web-restored").Disks[0].Volume, "read -P 1 0 1M")
	b.press("Backups")
	b.act("Stop the backups of /", "Stop", "was removed")
	b.until("!document.querySelector('[data-key^=Restores]')")
	b.act("Remove vault", "Remove", "was removed")

	qcow2, page := filepath.Join(t.TempDir(), "cloud.qcow2"), filepath.Join(t.TempDir(), "large.iso")
	tool(t, "qemu-img", "convert", "-O", "qcow2", echoImage(t), qcow2)
	b.press("Images", "Upload an image")
	b.chooseFile(qcow2)
	b.confirm("Upload", "Image cloud was uploaded")
	tool(t, "qemu-img", "compare", qcow2, s.Host("ams").URL("cloud"))
	b.act("Rename cloud", "Rename", "now named", "New name", "old")
	b.act("Remove old", "Remove", "was removed")
	check(t, os.WriteFile(page, append([]byte("PK\x03\x04"), make([]byte, 64*mib)...), 0o644))
	b.press("Upload an image")
	b.chooseFile(page)
	b.confirm("Upload", "it is a zip archive")     // the browser gets the reason although it is still sending
	if faults := b.takeFaults(); len(faults) > 1 { // there is none if the page has learned it from the job
		t.Errorf("want only the refused file: %q", faults)
	}
	s.shows("image ls", "!large", "!old")
}

func TestPage_RescuesTheWritesOfABranch(t *testing.T) {
	s := startPageSites(t)
	at(t, s.Sites, "fra", "volume", "create", "data", "--size", "8M")
	s.run("placement", "set", "data", "--replicas", "ams")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 1 0 1M", s.Host("fra").URL("data"))
	waitCurrent(t, s.Sites, "fra", "data", "ams")
	check(t, s.Cut("fra"))
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 2 0 1M", s.Host("fra").URL("data"))
	s.run("volume", "promote", "data", "--to", "ams")
	check(t, s.Heal("fra"))
	b := s.browse("ann")
	b.press("Volumes", "data")
	b.act("Clone data@diverged", "Clone", "was created")
	if content := s.exported("data-clone"); !bytes.HasPrefix(content, bytes.Repeat([]byte{2}, mib)) {
		t.Error("the clone lacks the writes of the branch")
	}
	b.act("Remove", "Remove", "was removed")
	b.press("Volumes", "data")
	b.act("Remove data@diverged", "Remove", "was removed")
	s.shows("volume info data", "!diverged")
}

func TestPage_ManagesHostsAndAccounts(t *testing.T) {
	s := startPageSites(t)
	b := s.browse("ann")
	b.press("Accounts")
	b.act("Create a project", "Create", "was saved", "Name", "lab", "Processors", "7")
	b.act("Edit lab", "Save", "was saved", "Total size", "2TB")
	b.sees("main", "0 B of 2 TiB")
	b.sees("main", "0 of 7")
	b.act("Add a user", "Add", "was added", "Name", "eve")
	b.act("Password of eve", "Save", "was changed", "New password", pagePassword, "Repeat", pagePassword)
	eve := s.browse("eve")
	eve.press("Images")
	eve.sees("main", "There are no images")
	eve.lacks("main", "Upload")
	b.act("Set a role of eve", "Save", "was saved", "Role", "operator")
	eve.sees("main", "Upload an image")
	eve.press("Accounts", "Create a token")
	eve.fill("Purpose", "deploy", "Your password", pagePassword)
	eve.press("Create")
	eve.sees("dialog", "not shown again")
	status := fmt.Sprintf("fetch('v1/vms', {headers: {Authorization: 'Bearer %s'}}).then((r) => r.status)", eve.text("dialog code"))
	before := evaluate[int](eve, status)
	eve.press("Close")
	eve.act("Revoke token", "Revoke", "was revoked")
	if after := evaluate[int](eve, status); before != 200 || after != 401 {
		t.Errorf("the token gets status %d, and %d when it is revoked", before, after)
	}
	b.act("Remove user eve", "Remove", "was removed")
	eve.until("!document.querySelector('#login').hidden")
	eve.takeFaults() // the refused requests
	b.act("Remove project lab", "Remove", "was removed")

	b.press("Hosts", "Add a host")
	b.fill("Site", "lon")
	b.press("Create a join token")
	b.sees("dialog code", "scstore setup --join ")
	b.look("join")
	b.press("Close")
	s.shows("host token ls", "lon")
	b.act("Revoke", "Revoke", "was revoked")
	s.shows("host token ls", "!lon")
	b.press("nyc1")
	b.act("Maintenance", "Begin", "under maintenance")
	b.act("End the maintenance", "End", "has ended")
	b.tryAndAct("Drain", "Drain", "can be switched off")
	b.act("End the drain", "End", "in service again")
	b.act("Remove", "Remove", "was removed")
	b.sees(".tools", "2 hosts")
}

func TestPage_ReadsInputAsTheCommandDoes(t *testing.T) {
	s := startPageSites(t)
	b := openBrowser(t, s.address)
	for i, text := range []string{"20GB", "20 gib", "1.1G", "1,5G", "1,500M", ".5T", "4096", "8192B", "3\u00a0M", "1k", "1.5", "0G", "-1G", "G", "1e3", "20 GIB"} {
		var want api.Volume
		if out, err := s.Run(t.Context(), "ams", "volume", "create", fmt.Sprint("v", i), "--json", "--quiet", "--size="+text); err == nil {
			check(t, json.Unmarshal([]byte(out), &want))
		}
		if got := evaluate[int64](b, fmt.Sprintf("import('/page/parse.js').then((m) => m.parseSize(%q)).catch(() => 0)", text)); got != want.SizeBytes {
			t.Errorf("%q is %d bytes on the page, and %d for the command", text, got, want.SizeBytes)
		}
	}
	for hint, want := range map[string]string{
		"try --firmware uefi, or name a --kernel":            "check the option “Firmware”",
		"choose another name; or scstore vm create --volume": "choose another name",
		"first run scstore vm stop db --force":               "first run scstore vm stop db --force",
	} {
		if got := evaluate[string](b, fmt.Sprintf("import('/page/fields.js').then((m) => m.adaptHint(%q, [{name: 'firmware', label: 'Firmware'}], 'scstore vm create db'))", hint)); got != want {
			t.Errorf("the hint %q becomes %q, want %q", hint, got, want)
		}
	}
}
