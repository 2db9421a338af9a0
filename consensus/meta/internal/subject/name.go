package subject

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"scstore"
)

// Limits of names, in bytes.
const (
	MaxNameBytes    = 1024 // a whole name
	MaxSegmentBytes = 255  // the part between two slashes, as in a file system
)

// ValidateName checks a name of the namespace, such as "prod/web1": at most
// MaxNameBytes of valid UTF-8, segments of 1 to MaxSegmentBytes between slashes,
// none of them "." or "..", no control character, no '@', which separates a volume
// from its snapshot, and no U+FFFD, which decoders put in the place of bytes that are
// not UTF-8. Errors: ErrInvalid.
func ValidateName(name string) error {
	if name == "" {
		return fmt.Errorf("name is empty: %w", scstore.ErrInvalid)
	}
	if len(name) > MaxNameBytes {
		return fmt.Errorf("name of %d bytes is longer than %d: %w", len(name), MaxNameBytes, scstore.ErrInvalid)
	}
	if !utf8.ValidString(name) {
		return fmt.Errorf("name %q is not valid UTF-8: %w", name, scstore.ErrInvalid)
	}
	for _, r := range name {
		if r == '@' || r == utf8.RuneError || isControl(r) {
			return fmt.Errorf("name %q holds %q: %w", name, r, scstore.ErrInvalid)
		}
	}
	for segment := range strings.SplitSeq(name, "/") {
		switch {
		case segment == "":
			return fmt.Errorf("name %q has an empty part (a slash too many): %w", name, scstore.ErrInvalid)
		case segment == ".", segment == "..":
			return fmt.Errorf("name %q holds the part %q: %w", name, segment, scstore.ErrInvalid)
		case len(segment) > MaxSegmentBytes:
			return fmt.Errorf("name %q has a part longer than %d bytes: %w", name, MaxSegmentBytes, scstore.ErrInvalid)
		}
	}
	return nil
}

// ValidateSegment checks a name of one part.
func ValidateSegment(what, name string) error {
	if err := ValidateName(name); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if strings.Contains(name, "/") {
		return fmt.Errorf("%s name %q holds a slash: %w", what, name, scstore.ErrInvalid)
	}
	return nil
}

// isControl reports whether r is a control character. The ranges are spelled out
// because members built with different Unicode tables must agree.
func isControl(r rune) bool { return r < 0x20 || 0x7f <= r && r < 0xa0 }
