package shell

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// SettingsFile is the file that the systemd service reads.
const SettingsFile = "/etc/scstore/scstore.yaml"

// unitFile is the path of the service's unit, relative to the program's folder. The package and make install agree on it.
const unitFile = "../lib/systemd/system/scstore.service"

// Launch is the way in which a host is started. Its methods return the parts of hints that depend on it.
type Launch int

// The ways to start a host.
const (
	ByHand    Launch = iota // scstore serve, with flags
	AsService               // scstore setup and systemctl, with SettingsFile
)

// Host returns the way in which this machine's host is started.
func Host() Launch { return thisLaunch() }

var thisLaunch = sync.OnceValue(func() Launch {
	program, err := os.Executable()
	if err != nil {
		return ByHand
	}
	return launchOf(program, os.Args)
})

// launchOf returns AsService if the program was installed with its unit, unless args run a host without the service's
// settings.
func launchOf(program string, args []string) Launch {
	_, err := os.Stat(filepath.Join(filepath.Dir(program), unitFile))
	readsSettings := slices.Contains(args, SettingsFile) || slices.Contains(args, "--config="+SettingsFile)
	if err != nil || slices.Contains(args, "serve") && !readsSettings {
		return ByHand
	}
	return AsService
}

// Command returns the command that starts a host with these flags, which both setup and serve must accept.
func (l Launch) Command(flags string) string {
	if l == AsService {
		return "scstore setup " + flags
	}
	return "scstore serve " + flags + " --dir DIR"
}

// Join returns the command with which a stopped host joins a cluster.
func (l Launch) Join() string { return l.Command("--join TOKEN") }

// Start returns the command that starts the host of a folder.
func (l Launch) Start(dir string) string {
	if l == AsService {
		return "systemctl start scstore"
	}
	return "scstore serve --dir " + Quote(dir)
}

// Restart returns the advice to restart the host.
func (l Launch) Restart() string {
	if l == AsService {
		return "run systemctl restart scstore"
	}
	return "restart scstore serve"
}

// RestartWith returns the advice to restart the host with a changed setting.
func (l Launch) RestartWith(key, value string) string {
	if l == AsService {
		return `set "` + key + ": " + value + `" in ` + SettingsFile + ", then " + l.Restart()
	}
	return l.Restart() + " with --" + key + " " + value
}

// Settings returns the user's names for flags of serve, which are given as in "--api or --nbd".
func (l Launch) Settings(flags string) string {
	if l == AsService {
		return strings.ReplaceAll(flags, "--", "") + " in " + SettingsFile
	}
	return flags
}
