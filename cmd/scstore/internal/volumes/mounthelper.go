package volumes

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// helperName begins the names under which mount(8) runs this program for a filesystem type:
//
//	mount.fuse.scstore SPEC DIR [-sfnv] [-o OPTIONS] [-t TYPE]
const helperName = "mount."

// CommandLine returns the arguments for the root command. A mount helper becomes scstore mount; SPEC is the
// folder of the host.
func CommandLine(argv []string) []string {
	if !strings.HasPrefix(filepath.Base(argv[0]), helperName) || len(argv) < 3 {
		return argv[1:]
	}
	return []string{"mount", "--quiet", "--host", "unix:" + filepath.Join(argv[1], "api.sock"), "--options", optionsOf(argv), "--", argv[2]}
}

// optionsOf returns the argument of -o, or "".
func optionsOf(argv []string) string {
	if i := slices.Index(argv, "-o"); i >= 0 && i+1 < len(argv) {
		return argv[i+1]
	}
	return ""
}

// Remount lets mount(8) itself change the options of a mount, such as ro. It returns if that is not
// what a mount helper was called for.
func Remount(argv []string) error {
	if !strings.HasPrefix(filepath.Base(argv[0]), helperName) || !slices.Contains(strings.Split(optionsOf(argv), ","), "remount") {
		return nil
	}
	const program = "/bin/mount" // there is no PATH
	return fmt.Errorf("run %s: %w", program, syscall.Exec(program, append([]string{program, "--internal-only"}, argv[1:]...), os.Environ()))
}
