// Package fusefs is the FUSE server: it mounts the tree of names, so that every program can
// use volumes as files. It translates the kernel's requests into calls of Tree and Files,
// and their errors into errno.
//
// The kernel does what it does for every filesystem: it resolves paths, checks permissions
// (mount option default_permissions), applies the umask, and manages flock and POSIX locks,
// which are therefore local to the mount.
//
// Invariants:
//   - I1 The kernel identifies an inode by a number, the last 8 bytes of its id. The number
//     stays in the table of nodes as long as the kernel may use it.
//   - I2 The kernel caches names and attributes for at most cacheTime. The change feed
//     makes changes of other hosts visible earlier, never later.
//   - I3 Request handlers neither send notifications nor wait for them, because the kernel
//     holds locks that both need. Only a notification about attributes needs none.
//   - I4 The ledger has each inode, open file and listed entry before the kernel learns of it. So a
//     mount with a Keeper can go on in another process, whenever this one ends.
//   - I5 A request that is handled again after that takes effect once.
//
// A process must not use a mount that it serves itself: it can deadlock.
//
// The package uses go-fuse's raw interface. It needs no second tree of inodes besides that
// of Tree, and serves up to 1.6 times as many small reads as the node interface.
package fusefs
