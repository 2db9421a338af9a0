package fusefs

import (
	"fmt"
	"math/bits"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"scstore"
)

// mountFlag is an option of mount(8) that the kernel applies.
type mountFlag struct {
	name       string
	set, clear uintptr
}

var mountFlags = []mountFlag{
	{"ro", unix.MS_RDONLY, 0}, {"rw", 0, unix.MS_RDONLY},
	{"noexec", unix.MS_NOEXEC, 0}, {"exec", 0, unix.MS_NOEXEC},
	{"nosuid", unix.MS_NOSUID, 0}, {"suid", 0, unix.MS_NOSUID},
	{"nodev", unix.MS_NODEV, 0}, {"dev", 0, unix.MS_NODEV},
	{"noatime", unix.MS_NOATIME, 0}, {"nodiratime", unix.MS_NODIRATIME, 0}, {"relatime", 0, 0},
	{"nosymfollow", unix.MS_NOSYMFOLLOW, 0}, {"symfollow", 0, unix.MS_NOSYMFOLLOW},
	{"user", unix.MS_NOEXEC | unix.MS_NOSUID | unix.MS_NODEV, 0}, {"users", unix.MS_NOEXEC | unix.MS_NOSUID | unix.MS_NODEV, 0},
	{"owner", unix.MS_NOSUID | unix.MS_NODEV, 0}, {"group", unix.MS_NOSUID | unix.MS_NODEV, 0},
}

// forOthers are the options that mount(8) and systemd apply, and those that every mount of a tree has.
var forOthers = []string{"defaults", "auto", "noauto", "nofail", "_netdev", "nouser", "async", "default_permissions", ""}

// defaultFlags: set-user-ID bits and device files have no effect. MS_RELATIME is always so, and go-fuse
// takes 0 for no flags.
const defaultFlags uintptr = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_RELATIME

// parseFlags returns the kernel's flags for a list of options, as in "ro,noexec". Errors: ErrInvalid for
// an option that would have no effect.
func parseFlags(options string) (uintptr, error) {
	flags := defaultFlags
	for option := range strings.SplitSeq(options, ",") {
		i := slices.IndexFunc(mountFlags, func(f mountFlag) bool { return f.name == option })
		switch {
		case i >= 0:
			flags = flags&^mountFlags[i].clear | mountFlags[i].set
		case option == "allow_other" && os.Geteuid() == 0: // always so
		case !slices.Contains(forOthers, option) && !strings.HasPrefix(strings.ToLower(option), "x-") && !strings.HasPrefix(option, "comment="):
			var names []string
			for _, f := range mountFlags {
				names = append(names, f.name)
			}
			return 0, scstore.Hint(fmt.Errorf("mount option %q: %w", option, scstore.ErrInvalid), "remove the option; the supported options are: %s", strings.Join(names, ", "))
		}
	}
	return flags, nil
}

// Effective returns the options that make a mount different from one without options, in a fixed order.
// Errors: ErrInvalid.
func Effective(options string) (string, error) {
	flags, err := parseFlags(options)
	return strings.Join(effective(flags), ","), err
}

func effective(flags uintptr) (list []string) {
	for _, f := range mountFlags {
		bit := f.set | f.clear
		if bits.OnesCount64(uint64(bit)) == 1 && (flags^defaultFlags)&bit != 0 && flags&bit == f.set {
			list = append(list, f.name)
		}
	}
	return list
}
