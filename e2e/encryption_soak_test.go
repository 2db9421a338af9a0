//go:build soak

package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"scstore/e2e"
)

// systemdInit boots the Debian on the first disk.
const systemdInit = `#!/bin/sh
mount -t devtmpfs dev /dev; exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
mount -t ext4 /dev/vda /disk; umount /dev
exec switch_root /disk /sbin/init
`

// consoleUnit gives that Debian the console of the shell guest, once it has booted.
const consoleUnit = `[Service]
Type=idle
Environment=HOME=/root
StandardInput=tty
TTYPath=/dev/ttyS0
ExecStart=/bin/sh -c 'stty -echo; echo; echo @ready; while read -r id line; do (set -e; eval "$$line") </dev/null; echo "@$$id $$?"; done'
[Unit]
After=scstore.service
[Install]
WantedBy=multi-user.target
`

// debianWithTPM returns a disk with a small Debian that can use a TPM and LUKS, and has the package in its root.
func debianWithTPM(t *testing.T) (disk string) {
	check(t, nativeDeb())
	archive, err := filepath.Abs(filepath.Join(filepath.Dir(kernelCache), "tpm.tar"))
	check(t, err)
	root, disk := filepath.Join(t.TempDir(), "root"), filepath.Join(t.TempDir(), "disk.raw")
	tool(t, "sh", "-ec", `[ -e $0 ] || { mmdebstrap --variant=minbase --include=systemd-sysv,udev,dbus,e2fsprogs,cryptsetup-bin,tpm2-tools \
	--format=tar $(. /etc/os-release; echo $VERSION_CODENAME) $0.new; mv $0.new $0; }
mkdir $1; tar -xf $0 -C $1; cp ../build/scstore_1_amd64.deb $1/scstore.deb; : >$1/etc/machine-id`, archive, root)
	check(t, os.WriteFile(filepath.Join(root, "etc/systemd/system/console.service"), []byte(consoleUnit), 0o600))
	tool(t, "sh", "-ec", `systemctl --root=$0 enable console.service; systemctl --root=$0 mask serial-getty@ttyS0.service
mke2fs -q -t ext4 -d $0 $1 2G`, root, disk)
	return disk
}

// The machines are guests, so that they have a TPM and dm-crypt, and a reboot is real.
func TestPackage_AnEncryptedHostReturnsAfterARebootAndOnAnotherMachine(t *testing.T) {
	dir, initramfs := t.TempDir(), filepath.Join(t.TempDir(), "initramfs")
	kernel, err := e2e.FetchFullKernel(t.Context(), kernelCache+"-full")
	check(t, err)
	check(t, kernel.MakeInitramfs(t.Context(), initramfs, systemdInit,
		"virtio_pci", "virtio_blk", "crc32c_generic", "ext4", "ecb", "cbc", "xts", "cts", "sha512_generic", "dm_crypt", "loop",
		"algif_skcipher"))
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	run(t, s, "image", "import", debianWithTPM(t), "debian")
	run(t, s, "volume", "create", "data", "--size", "3G")
	start := func(name string, flags ...string) *vmConsole {
		boot := []string{"--kernel", kernel.Path, "--initrd", initramfs, "--append", "console=ttyS0 quiet"}
		run(t, s, slices.Concat([]string{"vm", "create", name, "--image", "debian", "--memory", "1G"}, boot, flags)...)
		run(t, s, "vm", "attach", name, "data")
		run(t, s, "vm", "start", name)
		guest := attachConsole(t, dir, name)
		guest.limit = 5 * bootLimit // Emulated firmware with a TPM alone can take more than a minute.
		guest.expect("@ready")
		guest.do(`dpkg --install /scstore.deb; echo 'LABEL=data /var/lib/scstore ext4 nofail' >>/etc/fstab; systemctl daemon-reload`)
		return guest
	}
	reboot := func(guest *vmConsole) {
		guest.say("- reboot")
		guest.expect("@ready")
		guest.do(`scstore status --wait; scstore image export kept - | cmp - /usr/bin/scstore -n 1048576; scstore host ls | grep fscrypt`)
	}
	const mountData = `udevadm settle; mount /var/lib/scstore; chgrp scstore /var/lib/scstore; chmod 710 /var/lib/scstore`

	first := start("first", "--tpm")
	first.do(`mkfs.ext4 -q -O encrypt -L data $(lsblk -dnpo NAME,SIZE | awk '$2 == "3G" {print $1}'); ` + mountData)
	said := first.output(`scstore setup --site ams --encrypt`)
	if !strings.Contains(said, "TPM seals") {
		t.Errorf("setup does not say that it uses the TPM:\n%s", said)
	}
	first.do(`head -c 1M /usr/bin/scstore | scstore image import - kept --format raw --size 1M; systemctl reload scstore`)
	first.do(`useradd -G scstore ann; su ann -c 'scstore volume ls; touch /var/lib/scstore/encrypted/tmp/mine'`)
	first.do(`cp /etc/scstore/scstore.yaml.cred /old; scstore setup --encrypt; if cmp /old /etc/scstore/scstore.yaml.cred; then false; fi`)
	reboot(first)
	run(t, s, "vm", "stop", "--force", "first") // The machine dies, and its data disk goes to another one.
	run(t, s, "vm", "detach", "first", "data")

	second := start("second")
	second.do(mountData + `; if systemctl start scstore; then false; fi; journalctl -u scstore | grep 'no key was given'`)
	said = second.output(`echo ` + regexp.MustCompile(`scstore-recovery\S+`).FindString(said) + ` | scstore setup --encrypt`)
	if !strings.Contains(said, "no TPM") || strings.Contains(said, "scstore-recovery") {
		t.Errorf("setup does not say that there is no TPM, or prints the recovery key again:\n%s", said)
	}
	reboot(second)

	second.do(`truncate -s 700M /luks; echo secret | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 /luks; ` +
		`echo secret | cryptsetup open /luks clear; mkfs.ext4 -q /dev/mapper/clear; mount /dev/mapper/clear /mnt`)
	second.do(`systemd-run scstore serve --dir /mnt; export SCSTORE_API=unix:/mnt/api.sock; scstore status --wait; ` +
		`scstore doctor | grep 'device on'`)
}

// output is do for a command whose output the test needs.
func (c *vmConsole) output(command string) string {
	c.t.Helper()
	c.say("output " + command)
	var heard []string
	for timeout := c.timeout(); ; {
		select {
		case line, open := <-c.lines:
			if line.text == "@output 0" {
				return strings.Join(heard, "\n")
			}
			if heard = append(heard, line.text); open && !strings.HasPrefix(line.text, "@output") {
				continue
			}
		case <-timeout:
		}
		c.t.Fatalf("%s: %q", command, heard)
	}
}
