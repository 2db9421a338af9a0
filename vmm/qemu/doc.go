// Package qemu runs virtual machines with QEMU. It implements vmm.Hypervisor.
//
// Each VM has a folder, named after its id:
//
//	lock          locked (flock) by the VM's process from before it starts until it ends
//	run           the number of its run
//	accel         how it runs, and why
//	qmp.sock      its monitor
//	console.sock  its serial console
//	vnc.sock      its screen
//	agent.sock    its guest's agent
//	spec.json     its devices
//	seed.iso      its seed, if the stored one is outdated
//	disks.sock    its disks, by NBD
//	tpm/          the state of its TPM
//	qemu.log      QEMU's output
//
// A QEMU process has its own session, so it continues when scstore ends. It inherits the lock,
// which is free again only when the process has ended. So a new scstore always knows whether a
// VM still has a process, and never starts a second one.
//
// A guest that takes over its QEMU gets no further than this folder (package internal/base/confine). So all that QEMU uses is
// in it: its own NBD socket, which has only its disks, and the sockets of its network cards. QEMU can add files there,
// so this package follows no link in it.
//
// When a guest switches itself off, its process stays, in the state "off" (-no-shutdown). So a
// host that was not running at that moment later sees that this was no failure.
package qemu
