package userinput

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/crypto/ssh"

	"scstore"
)

// ErrPrivateKey is the error for a private key where a public one is needed.
var ErrPrivateKey = fmt.Errorf("it is a private key, which must stay where it is: %w", scstore.ErrInvalid)

// privateKey matches the first line of a private key of OpenSSH, OpenSSL or PuTTY.
var privateKey = regexp.MustCompile(`(?m)^\W*(BEGIN [A-Z0-9 ]*PRIVATE KEY|PuTTY-User-Key-File-)`)

// SSHKeys returns the public keys in a text with the form of authorized_keys: one a line, and
// comments. There is at least one. Errors: ErrInvalid, ErrPrivateKey; they do not contain the
// text.
func SSHKeys(text string) ([]string, error) {
	if privateKey.MatchString(text) {
		return nil, scstore.Hint(ErrPrivateKey, "give the public key, which ends with .pub")
	}
	var keys []string
	number := 0
	for line := range strings.Lines(text) {
		number++
		if line = strings.Trim(line, " \t\r\n"+string(byteOrderMark)); line == "" || line[0] == '#' {
			continue
		}
		if err := checkSSHKey(line); err != nil {
			return nil, scstore.Hint(fmt.Errorf("line %d is not an OpenSSH public key: %w: %w", number, err, scstore.ErrInvalid), "%s", otherForm(line))
		}
		keys = append(keys, line)
	}
	if len(keys) == 0 {
		return nil, scstore.Hint(fmt.Errorf("it has no key: %w", scstore.ErrInvalid), "name a public key, such as ~/.ssh/id_ed25519.pub")
	}
	return keys, nil
}

// checkSSHKey checks one line with a key.
func checkSSHKey(line string) error {
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
	if err != nil {
		return errors.New("it is incomplete, or something else")
	}
	if _, ok := key.(*ssh.Certificate); ok {
		return errors.New("it is a certificate")
	}
	return nil
}

// otherForm says how to get OpenSSH's form of the key that begins with a line.
func otherForm(line string) string {
	switch {
	case strings.Contains(line, "BEGIN SSH2 PUBLIC KEY"):
		return "convert it with ssh-keygen -i -f FILE"
	case strings.Contains(line, "BEGIN PUBLIC KEY"):
		return "convert it with ssh-keygen -i -m PKCS8 -f FILE"
	case strings.Contains(line, "BEGIN RSA PUBLIC KEY"):
		return "convert it with ssh-keygen -i -m PEM -f FILE"
	}
	return "each key is one line, such as that in ~/.ssh/id_ed25519.pub"
}
