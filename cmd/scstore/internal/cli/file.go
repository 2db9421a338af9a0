package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"scstore"
	"scstore/internal/base/shell"
)

// CheckTarget checks a path before a command writes its result there. It accepts an existing file only with force.
// Errors: ErrInvalid, ErrExists.
func CheckTarget(file string, force bool) error {
	info, err := os.Lstat(file)
	switch {
	case file == "" || strings.HasSuffix(file, "/"):
		return scstore.Hint(fmt.Errorf("the path has no file name: %w", scstore.ErrInvalid), "name the file to write")
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%v: %w", errors.Unwrap(err), scstore.ErrInvalid)
	case info.IsDir():
		return scstore.Hint(fmt.Errorf("it is a directory: %w", scstore.ErrInvalid), "name the file to write")
	case !info.Mode().IsRegular():
		return scstore.Hint(fmt.Errorf("it is not a regular file: %w", scstore.ErrInvalid),
			"export to standard output, and use a pipe: scstore ... export NAME - | dd of=%s bs=1M", shell.Quote(file))
	case !force:
		return scstore.Hint(fmt.Errorf("the file: %w", scstore.ErrExists), "choose another name, or replace it with --force")
	}
	return nil
}

// ReplaceFile writes a file that only its owner can read, and gives it its name at the end.
func ReplaceFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*") // with mode 0600
	if err != nil {
		return err
	}
	_, err = io.Copy(f, bytes.NewReader(content))
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
