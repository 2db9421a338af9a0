# The Debian package, for nfpm. scripts/deb fills build/package first.
name: scstore
arch: ${ARCH}
# Packages up to release 0.4 have versions such as 0.20261231.134102. The epoch makes later ones count as newer.
epoch: "1"
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The scstore maintainers
license: Apache-2.0
description: |
  store for the disks of virtual machines at several sites
  scstore keeps disks at several sites, and moves running machines between them.
  After the installation, run scstore setup.
depends: [systemd | systemd-sysusers, init-system-helpers]
recommends: [qemu-system-x86, qemu-utils, ovmf, swtpm, novnc]
suggests: [ovmf]
contents:
  - {src: build/package/usr, dst: /usr, type: tree}
  - {src: scripts/package/scstore.yaml, dst: /etc/scstore/scstore.yaml, type: config|noreplace, file_info: {mode: 0644}}
  - {src: scripts/package/sysusers.conf, dst: /usr/lib/sysusers.d/scstore.conf, file_info: {mode: 0644}}
  - {src: ../bin/scstore, dst: /usr/sbin/mount.fuse.scstore, type: symlink}
scripts:
  postinstall: scripts/package/postinst
  preremove: scripts/package/prerm
  postremove: scripts/package/postrm
