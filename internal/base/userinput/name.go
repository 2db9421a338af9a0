package userinput

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// NameAsText returns the name of a file as JSON can store it and a person can type it. A mount accepts any bytes in a name, so
// those that are not UTF-8 are written as in a URL: M%FCller.
func NameAsText(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	var text strings.Builder
	for name != "" {
		r, n := utf8.DecodeRuneInString(name)
		if r == utf8.RuneError && n == 1 {
			fmt.Fprintf(&text, "%%%02X", name[0])
		} else {
			text.WriteString(name[:n])
		}
		name = name[n:]
	}
	return text.String()
}
