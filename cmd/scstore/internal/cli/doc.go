// Package cli has what every command of scstore needs: the environment with the global flags, the connection to a host,
// results and messages, passwords, checks of arguments, signals and exit codes. Start reading at [Env].
package cli
