package serve

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"scstore"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/host"
	"scstore/internal/storage/encryption"
)

// The flags and settings that name the source of the data key.
const (
	dataKeyFile    = "data-key-file"
	dataKeyCommand = "data-key-command"
)

var dataKeyFlags = []string{dataKeyFile, dataKeyCommand}

func defineDataKey(f *pflag.FlagSet, source *encryption.Source) {
	f.StringVar(&source.File, dataKeyFile, "", "file with the key of the encrypted data directory")
	f.StringVar(&source.Command, dataKeyCommand, "", "shell command that prints the key of the encrypted data directory")
}

// keyRetryPause delays a failed start, so that the service stays below systemd's start rate limit and is restarted indefinitely.
const keyRetryPause = 3 * time.Second

// unlockToServe unlocks the data directory, and keeps the temporary files of this process and its children in it. If the command
// for the key fails under systemd, the next start tries again, for as long as a key service may be down after a boot.
func unlockToServe(ctx context.Context, o host.Options) error {
	err := host.Unlock(ctx, o)
	if errors.Is(err, scstore.ErrUnreachable) && os.Getenv("NOTIFY_SOCKET") != "" {
		select {
		case <-time.After(keyRetryPause):
		case <-ctx.Done():
		}
	}
	if err != nil {
		return err
	}
	if scratch := host.ScratchDir(o.Dir); scratch != "" {
		return os.Setenv("TMPDIR", scratch)
	}
	return nil
}

var dataKeyLine = regexp.MustCompile(`^(` + dataKeyFile + `|` + dataKeyCommand + `)\s*:`)

// withDataKey returns the text of a settings file with another source of the key. All other lines stay as they are.
// Errors: ErrInvalid for a layout in which that is not possible.
func withDataKey(text string, source encryption.Source) (string, error) {
	key, value := dataKeyFile, source.File
	if value == "" {
		key, value = dataKeyCommand, source.Command
	}
	line, err := yaml.Marshal(map[string]string{key: value})
	if err != nil {
		return "", err
	}
	var b strings.Builder
	inValue := false
	for old := range strings.Lines(text) {
		if inValue = dataKeyLine.MatchString(old) || inValue && strings.HasPrefix(old, " "); !inValue {
			b.WriteString(strings.TrimSuffix(old, "\n") + "\n")
		}
	}
	b.Write(line)
	want, err := parseConfig(text)
	if err != nil {
		return "", err
	}
	maps.DeleteFunc(want, func(name string, _ []string) bool { return slices.Contains(dataKeyFlags, name) })
	want[key] = []string{value}
	if got, err := parseConfig(b.String()); err != nil || !maps.EqualFunc(got, want, slices.Equal) {
		return "", scstore.Hint(fmt.Errorf("a line cannot be added to it: %w", scstore.ErrInvalid),
			"write one setting on each line, unindented")
	}
	return b.String(), nil
}

// setDataKey writes the source of the key into the settings file, durably.
func (c *config) setDataKey(source encryption.Source) error {
	text, err := userinput.TextFile(c.path, maxConfigBytes)
	if err == nil {
		text, err = withDataKey(text, source)
	}
	if err == nil {
		err = rewrite(c.path, text)
	}
	if err != nil {
		return fmt.Errorf("record the source of the data key in %s: %w", shell.Quote(c.path), err)
	}
	return nil
}

// rewrite replaces the content of a user's file in one step. It keeps links to the file, its mode and its owner.
func rewrite(path, text string) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	var old syscall.Stat_t
	if err := syscall.Stat(path, &old); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	err = errors.Join(err, f.Chown(int(old.Uid), int(old.Gid)), f.Chmod(os.FileMode(old.Mode).Perm()), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
