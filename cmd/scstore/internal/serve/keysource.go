package serve

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"scstore"
	"scstore/internal/storage/encryption"
)

// readLasting reads a key, and refuses a source that would not deliver it again at a later start. Errors: those of Read; ErrInvalid.
func (x *encrypter) readLasting(ctx context.Context, source encryption.Source) (encryption.Key, error) {
	if why := x.whyUnreachable(source); why != "" {
		return nil, errNotLasting(why)
	}
	key, err := source.Read(ctx)
	if err != nil {
		return nil, err
	}
	if source.File != "" {
		if encryption.FileSystemOf(source.File) == "tmpfs" {
			x.e.Message("warning: %s is in memory, so something must put it there again before the host starts after a reboot", source.File)
		}
		return key, nil
	}
	if again, err := source.ReadAsService(ctx); err == nil && again.Equal(key) {
		return key, nil
	}
	if again, err := source.Read(ctx); err != nil || !again.Equal(key) {
		return nil, errNotLasting("the command does not print the same each time")
	}
	const depends = "the command depends on this shell's directory or environment"
	if x.conf.path == defaultConfig {
		return nil, errNotLasting(depends + ", which the service lacks")
	}
	x.e.Message("warning: %s, so the host starts only with the same ones", depends)
	return key, nil
}

func errNotLasting(why string) error {
	return scstore.Hint(fmt.Errorf("a later start could not get the data key, because %s: %w", why, scstore.ErrInvalid),
		"use a file on another disk, or a command with absolute paths that sets its own variables; the key was not changed")
}

// whyUnreachable returns why a host that starts cannot reach a source, or "".
func (x *encrypter) whyUnreachable(source encryption.Source) string {
	const inside = "it lies in the data directory that it is to open"
	if source.File == "" {
		if dir, err := filepath.Abs(x.o.Dir); err == nil && strings.Contains(" "+source.Command, " "+dir+"/") {
			return inside
		}
		return ""
	}
	switch info, err := os.Stat(source.File); {
	case err != nil: // Reading it reports that.
	case !info.Mode().IsRegular():
		return "it is not in a regular file"
	case isInside(source.File, x.o.Dir):
		return inside
	case encryption.FileSystemOf(source.File) == "fuse.scstore":
		return "it lies in a mount of scstore"
	case x.conf.path == defaultConfig && (isInside(source.File, "/tmp") || isInside(source.File, "/var/tmp")):
		return "the service does not see the machine's temporary directories"
	}
	return ""
}

func isInside(path, dir string) bool {
	path, _ = filepath.EvalSymlinks(path) // What does not exist lies nowhere.
	dir, err := filepath.EvalSymlinks(dir)
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	return err == nil && strings.HasPrefix(path, dir+"/")
}
