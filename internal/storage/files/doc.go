// Package files is the filesystem that a mount shows. It combines two parts: the catalogue has
// the names and inodes, which all hosts share, and each file's bytes are a volume. FS answers
// the kernel's requests (package fusefs).
//
// An empty file has only an inode. The first write creates a volume with the same id, which
// this host owns. Files have any length and volumes have whole blocks, so package file stores
// the length in the volume. A volume that was created as a disk is a file of fixed length.
//
// Creating a volume takes an entry of the log, whose leader may be far away. So the first bytes
// of a new file are written to the machine that made it, and the volume follows (settle.go). Until then that
// host is the file's owner: the id of a file says which one it is, and whoever opens the file elsewhere has to ask
// it (fresh.go). If it is lost, the file can be promoted, and its bytes become a branch (diverged.go). On a
// host without others, the name of a new file follows, too (package catalog).
//
// While a file is open for writing here, its length and time of modification are those of the
// content. The inode gets them when the file is closed. Until then the file has a mark in a
// folder. After a crash, the next start finds the mark and updates the inode.
//
// Invariants:
//
//	I1 An inode is open once, even if several programs use it. So all see the same length.
//	I2 The mark exists before the content changes, and is removed after the inode has the
//	   length.
//	I3 The kernel is notified of the changes by others, and not of those by this mount.
//	I4 A handle that was open for writing when this host lost the file's fence fails from then on, and
//	   never claims the volume. A hand-off is no such loss.
//	I5 A handle from an earlier process shows the content that it showed then, or fails.
//	I6 Only the host that made a file acknowledges changes without a volume, and these enter no volume but the one that it makes.
//
// Lock order: FS.mu last; content.turn, content.mu, content.changing, then that of the catalogue's log.
package files
