package userinput_test

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/base/userinput"
)

func TestBackupKey_AsPeopleSaveIt(t *testing.T) {
	key := bytes.Repeat([]byte{0xfe, 0x5c, 0x80, 0x23}, 8)
	digits := hex.EncodeToString(key)
	for _, file := range []string{
		"# a comment\n" + digits + "\n", "\ufeff" + strings.ToUpper(digits) + " \r\n", digits[:32] + "\r" + digits[32:], "# old Mac\r" + digits,
		"\xff\xfe" + strings.Join(strings.Split(digits, ""), "\x00") + "\x00", base64.StdEncoding.EncodeToString(key), string(key),
	} {
		if got, err := userinput.BackupKey([]byte(file)); !bytes.Equal(got, key) {
			t.Errorf("%q: %x, %v", file, got, err)
		}
	}
	for _, file := range []string{"", digits[1:], digits[:32], digits + "00", "a passphrase of thirty-two bytes"} {
		if _, err := userinput.BackupKey([]byte(file)); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", file, err)
		}
	}
}

var credentialFiles = map[string]bool{
	"[other]\naws_access_key_id = x\n[default]\naws_access_key_id = A\n# aws_access_key_id = old\naws_secret_access_key = s/=": true,
	"[remote]\ntype = s3\naccess_key_id = A\nsecret_access_key = s/=\n":                                                        true,
	"export AWS_ACCESS_KEY_ID=\"A\"\nAWS_SECRET_ACCESS_KEY='s/='\n":                                                            true,
	"aws_access_key_id=A\naws_secret_access_key=s/=\naws_session_token=t":                                                      false,
	"[one]\naws_access_key_id=A\n[two]\naws_secret_access_key=s/=":                                                             false,
}

func TestS3Credentials_AsProvidersGiveThem(t *testing.T) {
	for _, file := range []string{
		"\ufeffAccess key ID,Secret access key\r\nA,s/=\r\n",
		"User name,Password,Access key ID,Secret access key,Console login link\nbackup,,A,s/=,https://example.com/console\n",
		"\"Access key ID\";\"Secret access key\"\n\"A\";\"s/=\"\n\n",
		"Access key ID,Secret access key\r\nA,s/=\r\n,\r\n",
		"sep=;\n;;\nAccess key ID;Secret access key;\n ; \nA;s/=\n",
		"Table 1,\nAccess key ID,Secret access key\nA,s/=\n\x1a",
		"\tAccess key ID\tSecret access key\n\tA\ts/=\n\t\t\n",
		"AWSAccessKeyId=A\r\nAWSSecretKey=s/=",
		`{"AccessKey": {"UserName": "backup", "AccessKeyId": "A", "SecretAccessKey": "s/="}}`,
		`{"url": "https://example.com", "accessKey": "A", "secretKey": "s/=", "api": "s3v4"}`,
		"[default] # ours\naws_access_key_id = A  # since May\naws_secret_access_key = 's/=' ; rotate it\n[other]\nregion = x",
	} {
		text, _ := userinput.Text([]byte(file))
		if access, secret, err := userinput.S3Credentials(text); access+" "+secret != "A s/=" {
			t.Errorf("%q: %q, %q, %v", file, access, secret, err)
		}
	}
	if _, secret, _ := userinput.S3Credentials("access_key = A\nsecret_key = s#1;2"); secret != "s#1;2" {
		t.Errorf("a key with the signs of comments is read as %q", secret)
	}
	for _, file := range []string{
		"Access key ID,Secret access key\nA,s\nB,t\n",
		`{"Credentials": {"AccessKeyId": "A", "SecretAccessKey": "s", "SessionToken": "t"}}`,
	} {
		if _, _, err := userinput.S3Credentials(file); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", file, err)
		}
	}
}

func TestS3Credentials_AsToolsWriteThem(t *testing.T) {
	for file, valid := range credentialFiles {
		if access, secret, err := userinput.S3Credentials(file); valid && access+" "+secret != "A s/=" || !valid && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %q, %q, %v", file, access, secret, err)
		}
	}
}

func FuzzSecrets(f *testing.F) {
	for file := range credentialFiles {
		f.Add(file)
	}
	f.Add(strings.Repeat("5c", 32))
	f.Fuzz(func(t *testing.T, file string) {
		if key, err := userinput.BackupKey([]byte(file)); (err == nil) != (len(key) == userinput.BackupKeyBytes) {
			t.Errorf("key %x, %v", key, err)
		}
		if access, secret, err := userinput.S3Credentials(file); (err == nil) != (access != "" && secret != "") {
			t.Errorf("credentials %q, %q, %v", access, secret, err)
		}
	})
}
