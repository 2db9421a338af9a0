package userinput

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"

	"scstore"
)

// BackupKeyBytes is the length of the key of a backup target.
const BackupKeyBytes = 32

// BackupKey reads a key file: the key in hexadecimal digits or in Base64, with any comments and spaces, or the bare bytes.
// Its errors never quote the file. Errors: ErrInvalid.
func BackupKey(file []byte) ([]byte, error) {
	text, notText := Text(file)
	var digits strings.Builder
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		digits.WriteString(strings.Join(strings.Fields(line), ""))
	}
	for _, decode := range []func(string) ([]byte, error){hex.DecodeString, base64.StdEncoding.DecodeString} {
		if key, err := decode(digits.String()); err == nil && len(key) == BackupKeyBytes {
			return key, nil
		}
	}
	if len(file) == BackupKeyBytes && (notText != nil || !utf8.Valid(file)) { // a passphrase of this length is no key
		return file, nil
	}
	return nil, scstore.Hint(fmt.Errorf("it is not a valid key of 64 hexadecimal digits: %w", scstore.ErrInvalid), "to generate a key for a new target, give the path of a file that does not exist yet")
}
