// Package serve has the commands that set up a host and run it. It reads the host's configuration file, and reloads it.
package serve
