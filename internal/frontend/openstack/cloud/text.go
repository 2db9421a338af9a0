package cloud

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// asID writes 16 bytes as a UUID.
func asID(b []byte) string {
	h := hex.EncodeToString(b[:16])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// NewID returns a random UUID.
func NewID() string { return DerivedID(rand.Text()) }

// DerivedID returns the UUID that follows from some texts.
func DerivedID(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80
	return asID(sum[:])
}

// Slug returns a label of the DNS that resembles a shown name.
func Slug(name, otherwise string) string {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
	label := strings.Join(words, "-")
	if label = strings.Trim(label[:min(len(label), maxSlug)], "-"); label == "" {
		return otherwise
	}
	return label
}

// MaxText is the longest name, description, key or value, in characters.
const MaxText = 255

// CheckText checks a name or a description.
func CheckText(what, text string, required bool) error {
	switch {
	case utf8.RuneCountInString(text) > MaxText:
		return Bad("The %s has more than %d characters.", what, MaxText)
	case required && strings.TrimSpace(text) == "":
		return Bad("The %s is empty.", what)
	case what == "name" && strings.ContainsFunc(text, unicode.IsControl):
		return Bad("The name has a control character.")
	}
	return nil
}

// Zulu writes a time in seconds. Each member has this form or that of Micro: clients refuse the other one.
func Zulu(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05Z") }

// Micro writes a time in microseconds, without a zone.
func Micro(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000") }

// ParseTime reads a time in a query.
func ParseTime(text string) (t time.Time, err error) {
	for _, layout := range []string{
		time.RFC3339, "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05", "2006-01-02T15:04Z07:00", "2006-01-02T15:04", time.DateTime + "Z07:00", time.DateTime, time.DateOnly,
	} {
		if t, err = time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return t, Bad("%.40q is not a time of ISO 8601.", text)
}

// NumberOf returns a small number that follows from an id, for answers that have no place for a text.
func NumberOf(id string) int64 {
	n, _ := strconv.ParseInt(DerivedID(id)[:7], 16, 64) // it is hexadecimal
	return n
}
