package userinput

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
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

// S3Credentials reads the keys of a bucket from a file like ~/.aws/credentials, or from one that sets environment variables.
// Of several profiles it takes the one named default. Its errors never quote the file. Errors: ErrInvalid.
func S3Credentials(text string) (accessKey, secretKey string, err error) {
	profiles, profile := map[string]map[string]string{}, "default"
	for line := range strings.Lines(text) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "export ")
		if strings.HasPrefix(line, "[") {
			profile = strings.Trim(line, "[] ")
		} else if name, value, found := strings.Cut(line, "="); found && line[0] != '#' && line[0] != ';' {
			if profiles[profile] == nil {
				profiles[profile] = map[string]string{}
			}
			profiles[profile][strings.TrimPrefix(strings.ToLower(strings.TrimSpace(name)), "aws_")] = strings.Trim(strings.TrimSpace(value), `"'`)
		}
	}
	values := profiles["default"]
	if len(profiles) == 1 {
		values = slices.Collect(maps.Values(profiles))[0]
	}
	switch accessKey, secretKey = values["access_key_id"], values["secret_access_key"]; {
	case accessKey == "" || secretKey == "":
		return "", "", fmt.Errorf("want the lines aws_access_key_id = ... and aws_secret_access_key = ..., in its only profile or in [default]: %w", scstore.ErrInvalid)
	case values["session_token"] != "":
		return "", "", ErrTemporaryCredentials
	}
	return accessKey, secretKey, nil
}

// ErrTemporaryCredentials refuses credentials with a session token.
var ErrTemporaryCredentials = fmt.Errorf("the credentials have a session token, so they would expire and the backups would stop: %w", scstore.ErrInvalid)
