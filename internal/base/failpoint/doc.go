// Package failpoint has named points at which a test of real processes can kill or hold the
// program. In the shipped program [Hit] is an empty function; only the build tag failpoints
// gives it a body.
//
// With the tag, the environment variable SCSTORE_FAILPOINTS contains the path of a folder,
// one for each process. Each visit of a point checks whether the folder has a file with the
// point's name. The content "kill" ends the process with SIGKILL, "hold" stops every
// goroutine that reaches the point. The first visit renames the file to NAME.hit, so that
// the test sees the visit, and the point does not kill a restarted process again. Removing
// NAME.hit releases held goroutines.
//
// A file with the name of a bug and the content "plant" gives the process that bug, so that a
// test can show that its checks find it ([Planted]).
//
// A file "clock" in the folder changes the process's wall clock. It has the offset in the
// format of time.ParseDuration and is read each time ([Ahead]).
//
// Invariants:
//
//	I1 Without the tag nothing is read and nothing is done.
//	I2 A process that was killed at a point has done nothing beyond it.
package failpoint
