package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
	"scstore/internal/storage/folder"
)

const (
	// claimHead begins the file of a claim. The id of the store follows on a line of its own.
	claimHead     = "# scstore has written this file. The host of these settings starts only with this store:\n"
	claimSuffix   = ".store"
	maxClaimBytes = 4 << 10
)

// Claim is the path of a file that names the store of a host. It lies outside of the store's folder. Without it, a
// host whose disk is not mounted could not tell its empty mount point from a new folder, and would found a cluster.
type Claim string

// ClaimOf returns the claim that belongs to a configuration file. A link without a claim of its own has that of the file
// to which it leads.
func ClaimOf(config string) Claim {
	own := config + claimSuffix
	if target, err := filepath.EvalSymlinks(config); err == nil && !exists(own) && exists(target+claimSuffix) {
		return Claim(target + claimSuffix)
	}
	return Claim(own)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Check checks that a folder has the claimed store, if there is a claim. Errors: ErrNotFound; those of reading.
func (c Claim) Check(dir string) error {
	text, err := disk.ReadPath(string(c), maxClaimBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("read which store this host has: %w", err)
	}
	found := "is empty or missing"
	switch id, err := folder.Identify(dir); {
	case err == nil && strings.Contains(string(text), id.String()):
		return nil
	case err == nil:
		found = "has another store"
	case !errors.Is(err, scstore.ErrNotFound):
		return err
	}
	err = fmt.Errorf("this host was set up before, but its data directory %q %s: its data are %w", dir, found, scstore.ErrNotFound)
	return scstore.Hint(err,
		"mount its disk, or correct dir in the settings; if the data are lost for good, join the cluster again with scstore setup --join TOKEN, or remove %s and run scstore setup for a new cluster",
		shell.Quote(string(c)))
}

// Make claims the store in a folder, durably. It writes nothing if that is the claimed one already.
func (c Claim) Make(dir string) error {
	id, err := folder.Identify(dir)
	if err != nil {
		return err
	}
	text := claimHead + id.String() + "\n"
	if old, err := disk.ReadPath(string(c), maxClaimBytes); err == nil && string(old) == text {
		return nil
	}
	if err := disk.ReplacePath(string(c), []byte(text)); err != nil {
		return fmt.Errorf("record which store this host has: %w", err)
	}
	return nil
}
