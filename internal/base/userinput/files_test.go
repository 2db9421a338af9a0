package userinput

import (
	"bytes"
	"compress/gzip"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"golang.org/x/crypto/ssh"

	"scstore"
)

const (
	keyEd25519 = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ4UUz+qQr2BL/PQH1pi7nOAnmpfOKZ9zkMxUvGT9qTo Jürgen=1+1@büro"
	keyOptions = `restrict,command="echo hi" ` + keyEd25519
	cloudData  = "#cloud-config\npackages: [nginx]\nmotd: \"déjà vu, 50 %\"\n"
	script     = "#!/bin/sh\n\techo \"a  b\"\n"
	joinToken  = "scstore-join-AbC_09-z\n"
)

// utf16Bytes encodes a text as UTF-16.
func utf16Bytes(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// spellings are the ways in which programs save a text.
var spellings = map[string]func(text string) string{
	"Linux":                   func(t string) string { return t },
	"without a last line end": func(t string) string { return strings.TrimSuffix(t, "\n") },
	"Windows":                 func(t string) string { return strings.ReplaceAll(t, "\n", "\r\n") },
	"old Macintosh":           func(t string) string { return strings.ReplaceAll(t, "\n", "\r") },
	"Notepad, UTF-8 with BOM": func(t string) string { return "\ufeff" + strings.ReplaceAll(t, "\n", "\r\n") },
	"PowerShell's >": func(t string) string {
		return utf16Bytes(binary.LittleEndian, "\ufeff"+strings.ReplaceAll(t, "\n", "\r\n"))
	},
	"UTF-16, big endian":        func(t string) string { return utf16Bytes(binary.BigEndian, "\ufeff"+t) },
	"UTF-16 without a BOM":      func(t string) string { return utf16Bytes(binary.LittleEndian, t) },
	"UTF-16, big, without BOM":  func(t string) string { return utf16Bytes(binary.BigEndian, t) },
	"blank lines around it":     func(t string) string { return "\n\n" + t + "\n \n" },
	"blank lines, from Windows": func(t string) string { return "\ufeff\r\n" + t + "\r\n" },
}

// TestFiles_EachSpellingGivesTheSame: whatever program saved a file, its text is the same.
func TestFiles_EachSpellingGivesTheSame(t *testing.T) {
	keys := func(text string) (string, error) {
		list, err := SSHKeys(text)
		return strings.Join(list, "\n"), err
	}
	same := func(text string) (string, error) { return text, nil }
	userData := func(text string) (string, error) {
		b, err := UserData([]byte(text))
		return string(b), err
	}
	for name, file := range map[string]struct {
		text, want string
		read       func(string) (string, error)
	}{
		"a key":              {keyEd25519 + "\n", keyEd25519, keys},
		"keys and a comment": {"# mine\n" + keyEd25519 + "\n\n" + keyOptions + "\n", keyEd25519 + "\n" + keyOptions, keys},
		"cloud-config":       {cloudData, cloudData, userData},
		"a script":           {script, script, userData},
		"a token":            {joinToken, joinToken, same},
	} {
		for spelling, save := range spellings {
			path := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(path, []byte(save(file.text)), 0o600); err != nil {
				t.Fatal(err)
			}
			text, err := TextFile(path, 4096)
			if err == nil {
				text, err = file.read(text)
			}
			if err != nil || strings.TrimSpace(text) != strings.TrimSpace(file.want) {
				t.Errorf("%s, %s: %q, %v; want %q", name, spelling, text, err, file.want)
			}
		}
	}
}

// TestFiles_WhatNobodyCanUseIsRefusedWithItsCause: and without a word of its text, which may
// be secret.
func TestFiles_WhatNobodyCanUseIsRefusedWithItsCause(t *testing.T) {
	keys := func(b []byte) error {
		text, err := Text(b)
		if err == nil {
			_, err = SSHKeys(text)
		}
		return err
	}
	userData := func(b []byte) error { _, err := UserData(b); return err }
	for name, tt := range map[string]struct {
		read           func([]byte) error
		text, err, tip string
	}{
		"a private key":           {keys, "-----BEGIN OPENSSH PRIVATE KEY-----\nsecret\n", "private key", ".pub"},
		"one of OpenSSL":          {keys, "-----BEGIN PRIVATE KEY-----\nsecret\n", "private key", ".pub"},
		"an encrypted one":        {keys, "-----BEGIN ENCRYPTED PRIVATE KEY-----\nsecret\n", "private key", ".pub"},
		"one of ssh.com":          {keys, "---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----\nsecret\n", "private key", ".pub"},
		"one of PuTTY":            {keys, "PuTTY-User-Key-File-3: ssh-ed25519\nsecret\n", "private key", ".pub"},
		"both keys":               {keys, keyEd25519 + "\n-----BEGIN RSA PRIVATE KEY-----\nsecret\n", "private key", ".pub"},
		"a public key of PuTTY":   {keys, "---- BEGIN SSH2 PUBLIC KEY ----\nsecret\n", "line 1", "ssh-keygen -i -f"},
		"a public key of OpenSSL": {keys, "-----BEGIN PUBLIC KEY-----\nsecret\n", "line 1", "PKCS8"},
		"a key over two lines":    {keys, "# mine\n" + keyEd25519[:40] + "\n" + keyEd25519[40:], "line 2", "one line"},
		"a word":                  {keys, "secret", "line 1", "one line"},
		"a certificate":           {keys, certificate(t), "line 1", "one line"},
		"no key":                  {keys, "# none\n\n", "no key", ".pub"},
		"a picture":               {keys, "\x89PNG\r\n\x1a\n\x00\x00", "not text", "UTF-8"},
		"Latin-1":                 {userData, "#cloud-config\nmotd: d\xe9j\xe0 secret\n", "in line 2", "UTF-8"},
		"ASCII, then UTF-16":      {userData, "#!/bin/sh\n" + utf16Bytes(binary.LittleEndian, "secret\n"), "in line 2", "UTF-8"},
		"no known first line":     {userData, "packages: [secret]\n", "first line", "#cloud-config"},
		"a comment first":         {userData, "# secret\n#cloud-config\n", "first line", "#cloud-config"},
		"packed, without one":     {userData, packed(t, "secret"), "first line", "#cloud-config"},
		"packed, and cut":         {userData, packed(t, cloudData)[:20], "unpack", ""},
	} {
		err := tt.read([]byte(tt.text))
		hint, _ := errors.AsType[*scstore.HintError](err)
		if !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), tt.err) || tt.tip != "" && (hint == nil || !strings.Contains(hint.Hint, tt.tip)) {
			t.Errorf("%s: %v, hint %+v; want %q, hint %q", name, err, hint, tt.err, tt.tip)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: the error has the text: %v", name, err)
		}
	}
}

// certificate returns the content of a file such as id_ed25519-cert.pub.
func certificate(t *testing.T) string {
	t.Helper()
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}
	c := &ssh.Certificate{Key: signer.PublicKey(), CertType: ssh.UserCert, ValidPrincipals: []string{"root"}}
	if err := c.SignCert(rand.Reader, signer); err != nil {
		t.Fatal(err)
	}
	return string(ssh.MarshalAuthorizedKey(c))
}

func packed(t *testing.T, text string) string {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestUserData_EveryFormOfAGuestIsAccepted(t *testing.T) {
	for _, text := range []string{
		"## template: jinja\n#cloud-config\n", "#include\nhttps://example.org/a\n", "Content-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n\n",
		"#ps1_sysnative\nexit 0\n", "version: v1alpha1 # of Talos\nmachine: {}\n", "---\napiVersion: v1alpha1\n", "#Cloud-Config\n{}", packed(t, cloudData),
	} {
		if got, err := UserData([]byte(text)); err != nil || string(got) != text {
			t.Errorf("UserData(%.30q) = %.30q, %v", text, got, err)
		}
	}
}

func TestFile_ErrorsSayWhatToDo(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"empty": "", "large": "12345"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]error{
		dir: scstore.ErrInvalid, dir + "/empty": scstore.ErrInvalid, dir + "/large": scstore.ErrInvalid,
		dir + "/none": scstore.ErrNotFound, "~/none": scstore.ErrNotFound,
	} {
		if _, err := File(path, 4); !errors.Is(err, want) {
			t.Errorf("File(%q): %v, want %v", path, err, want)
		}
	}
}

func TestSubnet_SpellingsOfPeople(t *testing.T) {
	want := netip.MustParsePrefix("10.20.0.0/24")
	for _, text := range []string{"10.20.0.0/24", " 10.20.0.0/24\n", "10.20.0.0/255.255.255.0", "10.20.0.0 255.255.255.0"} {
		if got, err := Subnet(text); err != nil || got != want {
			t.Errorf("Subnet(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for text, tip := range map[string]string{
		"10.20.0.5/24": "write 10.20.0.0/24", "10.20.0.5 255.255.255.0": "write 10.20.0.0/24",
		"10.20.0.0": "such as", "10.20.0.0/0.0.0.255": "such as", "10.20.0.0/255.0.255.0": "such as", "10.20.0.*": "such as", "": "such as", "10.20.0.0/33": "such as",
	} {
		_, err := Subnet(text)
		if hint, ok := errors.AsType[*scstore.HintError](err); !ok || !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(hint.Hint, tip) {
			t.Errorf("Subnet(%q): %v, want the hint %q", text, err, tip)
		}
	}
}

func TestAddress_SpellingsOfPeople(t *testing.T) {
	for text, valid := range map[string]bool{"10.20.0.5": true, " 10.20.0.5/24": true, "10.20.0.5/99": false, "10.20.0.5/": false, "web1": false, "": false} {
		got, err := Address(text)
		if valid && got != netip.MustParseAddr("10.20.0.5") || valid != (err == nil) || err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("Address(%q) = %v, %v", text, got, err)
		}
	}
}

func FuzzText(f *testing.F) {
	for _, save := range spellings {
		f.Add([]byte(save(cloudData)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		text, err := Text(b)
		if err != nil {
			return
		}
		if again, err := Text([]byte(text)); err != nil || again != text {
			t.Errorf("Text(%q) = %q, then %q, %v", b, text, again, err)
		}
	})
}
