package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// The files of AppArmor.
const (
	profilesFolder = "/etc/apparmor.d"
	// profilePath has what every guest may do. It includes rulesPath up to libvirt 9, and the folder of dropInPath later.
	profilePath = profilesFolder + "/abstractions/libvirt-qemu"
	rulesPath   = profilesFolder + "/local/abstractions/libvirt-qemu"
	dropInPath  = profilePath + ".d/scstore"
	loadedPath  = "/sys/kernel/security/apparmor/profiles"
	// ruleMark ends the lines that scstore adds to the rules. The package's postrm finds them by it.
	ruleMark = " # scstore"
	// misread are the characters that a path in a rule must not have.
	misread = "\"\\\n*?[]{}"
)

// daemons are the programs that may run the hook. Their profiles have the same names.
var daemons = []string{"virtqemud", "libvirtd"}

func daemonProfile(name string) string { return profilesFolder + "/usr.sbin." + name }
func daemonRules(name string) string   { return profilesFolder + "/local/usr.sbin." + name }

// guestRulesPath returns where the rule for the socket belongs, or "" without AppArmor.
func guestRulesPath(root string) string {
	switch profile, err := os.ReadFile(root + profilePath); {
	case err != nil:
		return ""
	case bytes.Contains(profile, []byte("<abstractions/libvirt-qemu.d>")):
		return dropInPath
	}
	return rulesPath
}

// needsRule reports whether a daemon's profile, which the hook inherits, keeps it from running a program.
func needsRule(root, daemon, program string) bool {
	_, err := os.Stat(root + daemonProfile(daemon))
	return err == nil && !slices.Contains([]string{"/bin", "/sbin", "/usr/bin", "/usr/sbin"}, filepath.Dir(program))
}

// appArmorFiles returns the files that may have a rule of scstore, each with the content that it should have.
func (in Installation) appArmorFiles() (files []plannedFile) {
	add := func(path string, wanted bool, object, access string) {
		rule := ""
		if wanted && len(in.Sockets) > 0 {
			rule = `"` + object + `" ` + access + "," + ruleMark + "\n"
		}
		files = append(files, plannedFile{path, 0o644, func(old []byte) []byte { return withRule(old, rule, path != dropInPath) }})
	}
	for _, path := range []string{rulesPath, dropInPath} {
		add(path, path == guestRulesPath(in.Root), cmp.Or(in.Sockets...), "rw")
	}
	for _, name := range daemons {
		add(daemonRules(name), needsRule(in.Root, name, in.Program), in.Program, "PUx")
	}
	return files
}

// withRule returns a file of rules with all lines that scstore has not written, and then a rule. A file that a profile
// includes by name stays even if it is empty.
func withRule(old []byte, rule string, stays bool) (rules []byte) {
	if rule == "" && !bytes.Contains(old, []byte(ruleMark)) {
		return old
	} else if stays {
		rules = []byte{}
	}
	for line := range strings.Lines(string(old)) {
		if line = strings.TrimSuffix(line, "\n"); !strings.HasSuffix(line, ruleMark) {
			rules = fmt.Appendln(rules, line)
		}
	}
	return append(rules, rule...)
}

// loadedProfiles returns the files of the profiles of libvirt's daemons and guests that the kernel has now.
func loadedProfiles(root string) (paths []string) {
	loaded, _ := os.ReadFile(root + loadedPath) // there are none without AppArmor
	for line := range strings.Lines(string(loaded)) {
		name, _, _ := strings.Cut(strings.TrimPrefix(line, "/usr/sbin/"), " ")
		path := root + profilesFolder + "/libvirt/" + name
		if slices.Contains(daemons, name) {
			path = root + daemonProfile(name)
		} else if !strings.HasPrefix(name, "libvirt-") {
			continue
		}
		if _, err := os.Stat(path); err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// ReloadProfiles gives the new rules to the daemons and the guests that run. libvirt does not do that for a network disk.
func (in Installation) ReloadProfiles(ctx context.Context) error {
	paths := loadedProfiles(in.Root)
	if len(paths) == 0 {
		return nil
	}
	if said, err := exec.CommandContext(ctx, "apparmor_parser", append([]string{"--replace", "--skip-cache"}, paths...)...).CombinedOutput(); err != nil {
		return scstore.Hint(fmt.Errorf("the files are written, but AppArmor has not loaded them: %w: %s", err, bytes.TrimSpace(said)), "mend the profile, and repeat the command")
	}
	return nil
}

// Findings reports what AppArmor would still deny after an installation.
func (in Installation) Findings() []api.Finding {
	if len(in.Sockets) == 0 {
		return nil
	}
	return checkAppArmor(in.Root, in.Sockets[0])
}

// hookProgram finds the program in the hook's script.
var hookProgram = regexp.MustCompile(`\[ ! -x '?(/[^']*?)'? \]`)

func checkAppArmor(root, socket string) (list []api.Finding) {
	check := func(profile, rules, object, harm string) {
		text, _ := os.ReadFile(root + rules) // a missing file has no rule
		including, _ := os.ReadFile(root + profile)
		include := "<" + strings.TrimPrefix(rules, profilesFolder+"/") + ">"
		if !bytes.Contains(text, []byte(object)) {
			list = append(list, finding(api.SeverityWarning, setupHint, "%s has no rule for %s, so AppArmor %s", rules, object, harm))
		} else if rules != dropInPath && !bytes.Contains(including, []byte(include)) {
			list = append(list, finding(api.SeverityWarning, "add this line to the profile in that file, and run scstore libvirt setup again: include "+include, "%s does not include scstore's rule", profile))
		}
	}
	if rules := guestRulesPath(root); rules != "" {
		check(profilePath, rules, socket, "may deny guests access to it")
	}
	script, _ := os.ReadFile(root + hookPath) // a missing hook is a finding of its own
	program := hookProgram.FindSubmatch(script)
	for _, name := range daemons {
		if program != nil && needsRule(root, name, string(program[1])) {
			check(daemonProfile(name), daemonRules(name), string(program[1]), "keeps the hook from running it")
		}
	}
	return list
}
