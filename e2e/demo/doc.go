// Command demo is a tour on one machine, in three acts. It makes a bootable disk from Debian
// packages, and QEMU boots it over NBD. The guest writes numbered records and syncs each
// one before it prints the number.
//
// One host: the disk is imported as an image, and a volume is created from it. The host is
// killed with SIGKILL while the guest writes. The guest must find every record, and so must
// a second boot.
//
// Three sites, each in a network namespace of its own, 80 ms apart. The disk moves from a
// to b without its data, in one and a half round trips, and the guest boots there. The disk
// is copied to c. Then b is cut off while its guest writes, and c is promoted and
// continues. When b comes back, its extra writes are kept under a name of their own.
//
// A running VM: in the same cluster, a guest moves from a to b with its memory and its
// address. It writes records meanwhile, and a client at c keeps its connection to it.
//
//	demo [--keep] [--kills N]
//
// The exit code is 0 only if nothing was lost. scripts/demo installs the required programs.
// The second and third act need root.
package main
