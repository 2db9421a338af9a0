package compute

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
	"mime"
	"mime/multipart"
	"net/mail"
	"net/textproto"
	"slices"
	"testing"

	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

// leaves returns the decoded parts of a MIME message, also those of messages inside of it.
func leaves(t *testing.T, h textproto.MIMEHeader, body io.Reader) (list []string) {
	t.Helper()
	if _, parameters, _ := mime.ParseMediaType(h.Get("Content-Type")); parameters["boundary"] != "" {
		parts := multipart.NewReader(body, parameters["boundary"])
		for part, err := parts.NextPart(); err == nil; part, err = parts.NextPart() {
			list = append(list, leaves(t, part.Header, part)...)
		}
		return list
	}
	if h.Get("Content-Transfer-Encoding") == "base64" {
		body = base64.NewDecoder(base64.StdEncoding, body)
	}
	text, err := io.ReadAll(body)
	if err != nil {
		t.Fatal(err)
	}
	return []string{string(text)}
}

func TestForNoCloud_KeepsUserDataOfEveryFormBesideTheFiles(t *testing.T) {
	const script = "#!/bin/sh\necho 100%\n"
	message := "Content-Type: multipart/mixed; boundary=b\nMIME-Version: 1.0\n\n--b\nContent-Type: text/x-shellscript\n\n" + script + "\n--b--\n"
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := io.WriteString(w, message); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	files := []api.GuestFile{{Path: "/etc/motd", Contents: []byte("hello")}}
	for _, own := range []string{script, message, packed.String()} {
		data, err := userData{Data: []byte(own), files: files}.forNoCloud()
		if err == nil {
			data, err = userinput.UserData(data)
		}
		m, unread := mail.ReadMessage(bytes.NewReader(data))
		if err != nil || unread != nil {
			t.Fatal(err, unread)
		}
		if got := leaves(t, textproto.MIMEHeader(m.Header), m.Body); !slices.Equal(got, []string{script, string(writing(files))}) {
			t.Errorf("%q becomes %q", own, got)
		}
	}
}
