// Package shell quotes words so that users can paste commands from hints into a shell.
// These contain paths, and names that users chose. It also names processes as a shell's user finds them,
// and knows which commands start this machine's host.
package shell

import (
	"strings"
	"unicode"
)

// Quote returns s in a form that a POSIX shell reads as one word.
func Quote(s string) string {
	if s == "" || strings.ContainsFunc(s, isSpecial) {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	return s
}

// Operand is Quote for an argument that is not a flag. It puts "--" before a word that
// begins with a dash, so it must come after all flags of the command.
func Operand(s string) string {
	if strings.HasPrefix(s, "-") {
		return "-- " + Quote(s)
	}
	return Quote(s)
}

// QuoteAll quotes each of the words.
func QuoteAll(words []string) []string {
	out := make([]string, len(words))
	for i, w := range words {
		out[i] = Quote(w)
	}
	return out
}

// isSpecial reports whether a character may have a meaning for a shell.
func isSpecial(r rune) bool {
	isLetter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r >= 0x80 && unicode.IsLetter(r)
	return !isLetter && !strings.ContainsRune("-_./:@%+,=", r)
}
