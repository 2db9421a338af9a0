package userinput

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"scstore"
)

// userDataHead is how many bytes of user data cloud-init searches for the header of a MIME
// message.
const userDataHead = 4096

// userDataStarts begin user data in the forms that a guest understands, in lower case.
var userDataStarts = []string{
	"#cloud-config", "#!", "#cloud-boothook", "#include", "#part-handler", "#upstart-job", "## template:", // cloud-init
	"#ps1", "rem cmd", "<powershell>", "<script>", // cloudbase-init, on Windows
}

// userDataWords are in the head of user data in other forms: a MIME message, Talos Linux.
var userDataWords = []string{"mime-version:", "version: v1alpha1"}

// UserData returns the user data in b as text that a guest understands. Compressed data stays
// as it is. Errors: ErrInvalid for data that a guest would ignore.
func UserData(b []byte) ([]byte, error) {
	if bytes.HasPrefix(b, []byte("\x1f\x8b")) {
		return b, checkPacked(b)
	}
	text, err := Text(b)
	if err != nil {
		return nil, err
	}
	return []byte(text), checkUserData(text)
}

// checkPacked checks the first bytes of user data that gzip has compressed.
func checkPacked(b []byte) error {
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return fmt.Errorf("unpack it: %v: %w", err, scstore.ErrInvalid)
	}
	head, err := bufio.NewReaderSize(r, userDataHead).Peek(userDataHead)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("unpack it: %v: %w", err, scstore.ErrInvalid)
	}
	return checkUserData(string(head))
}

func checkUserData(text string) error {
	head := strings.TrimSpace(strings.ToLower(text[:min(len(text), userDataHead)]))
	if slices.ContainsFunc(userDataStarts, func(start string) bool { return strings.HasPrefix(head, start) }) ||
		slices.ContainsFunc(userDataWords, func(word string) bool { return strings.Contains(head, word) }) {
		return nil
	}
	return scstore.Hint(fmt.Errorf("cloud-init would ignore it, because of its first line: %w", scstore.ErrInvalid),
		"begin the file with the line #cloud-config, or with #!/bin/sh for a script")
}
