// Package names is the subject of the replicated state (package meta) that has the tree of
// names, in the namespace group.
//
// The tree (tree.go) is that of a file system: folders, files, links and special files. The
// id of a file is that of the volume with its content, which may be in any volume group, or
// not exist yet. Operations on the tree follow POSIX.
//
// Invariants, numbered across the subjects:
//
//	I1  a name names one inode; an inode has as many names as links, a folder exactly one; an
//	    inode without a name has a lease
//	I2  every folder is a descendant of the root, and none of itself
package names
