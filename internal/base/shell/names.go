package shell

import (
	"fmt"
	"os"
	"strings"
)

// maxNamed is the maximum of names in an error.
const maxNamed = 5

// Some lists the first few names, quoted for a shell.
func Some(names []string) string {
	if len(names) > maxNamed {
		return fmt.Sprintf("%s and %d more", strings.Join(QuoteAll(names[:maxNamed]), ", "), len(names)-maxNamed)
	}
	return strings.Join(QuoteAll(names), ", ")
}

// Process names a process, such as "bash (pid 17)".
func Process(pid int) string {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)) // fails if the process has ended
	return fmt.Sprintf("%s (pid %d)", strings.TrimSpace(string(name)), pid)
}
