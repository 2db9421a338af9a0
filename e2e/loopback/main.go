// Command loopback mounts a folder at another one with go-fuse's loopback file system, until stdin
// ends: loopback FROM TO. It is a peer in measurements of our mount. The kernel does not bypass it,
// as it could not bypass ours.
package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: loopback FROM TO")
		os.Exit(2)
	}
	if err := serve(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func serve(from, to string) error {
	root, err := fs.NewLoopbackRoot(from)
	if err != nil {
		return err
	}
	second := time.Second
	server, err := fs.Mount(to, root, &fs.Options{
		AttrTimeout: &second, EntryTimeout: &second,
		DirectMount: true, FsName: "loopback", DisabledCapabilities: fuse.CAP_PASSTHROUGH,
	})
	if err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	return server.Unmount()
}
