package cli

import "os"

// ScratchFolder returns the folder for large temporary files. Without TMPDIR that is /var/tmp, because /tmp is memory on many systems.
func ScratchFolder() string {
	const onDisk = "/var/tmp"
	if info, err := os.Stat(onDisk); err == nil && info.IsDir() && os.Getenv("TMPDIR") == "" {
		return onDisk
	}
	return os.TempDir()
}
