// Command scstore runs a store for VM disks, and is the client for it.
//
// "scstore serve" is the host. All other commands are clients of its API, except "doctor
// --dir", which opens the folder of a stopped host.
//
// This package only assembles the tree of commands. The commands are in the packages below
// internal, one for each subject. Packages cli, flags and show have what they share.
//
// The rules for output are the same for all commands:
//
//   - Standard output has only the result: a table, a URL, the content of a disk, or with
//     --json one value of a type in package internal/api.
//   - Standard error has the messages: "scstore: ..." in lower case without a full stop,
//     then "hint: ..." if the user can do something, one line each. With --json, an error
//     is one JSON value there.
//   - Progress is a message. --quiet suppresses all messages except errors.
//   - The exit code comes only from the table in internal/cli/exit.go.
//   - An interrupted command (SIGINT, SIGTERM) leaves nothing half-done. A second signal
//     ends it at once.
package main
