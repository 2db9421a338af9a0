package policies

import "fmt"

// inheritedFrom continues the description of the policy of a volume, a VM or a folder with its origin. It is empty for a
// policy of its own.
func inheritedFrom(name, origin string) string {
	if origin == "" || origin == name {
		return ""
	}
	return fmt.Sprintf("; inherited from %q", origin)
}
