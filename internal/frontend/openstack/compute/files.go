package compute

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"scstore/internal/api"
	"scstore/internal/base/userinput"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// The files of a request's personality reach the guest in one of three ways. Without user data they become the user
// data, which works with every seed and every release. Beside user data they are files of the config drive, as in Nova,
// so that the user data stay as they are, whatever reads them. A NoCloud CD has no such files, but only cloud-init
// reads it, so there both become parts of a MIME message.

// maxUnpacked limits compressed user data that become a part of such a message, in bytes.
const maxUnpacked = 16 * MaxUserData

// writingHead begins the user data that write files.
const writingHead = "#cloud-config\n" + `{"write_files":`

// writing returns user data that write files.
func writing(files []api.GuestFile) []byte {
	text, _ := json.Marshal(seq.Map(files, func(f api.GuestFile) cloud.Object { // plain values; JSON is YAML
		return cloud.Object{"path": f.Path, "encoding": "b64", "content": seq.OrEmpty(f.Contents), "permissions": "0440"}
	}))
	return fmt.Appendf(nil, "%s%s}", writingHead, text)
}

// addFiles adds the files of a request's personality to the user data.
func (req *guestRequest) addFiles(u *userData) error {
	if len(req.Files) == 0 {
		return nil
	}
	for _, f := range req.Files {
		if err := cloud.CheckText("path of a file", f.Path, true); err != nil {
			return err
		}
	}
	written := writing(req.Files)
	switch {
	case len(written) > MaxUserData:
		return cloud.Fail(http.StatusForbidden, "Quota exceeded: the files have more than %d bytes in base64.", MaxUserData)
	case len(u.Data) == 0, !req.UserData.Given && bytes.HasPrefix(u.Data, []byte(writingHead)): // a rebuild replaces earlier files
		u.Data = written
	case len(req.Files) > api.MaxGuestFiles:
		return cloud.Fail(http.StatusForbidden, "Quota exceeded: beside user_data, a server gets at most %d files.", api.MaxGuestFiles)
	default:
		u.files = req.Files
	}
	return nil
}

// forNoCloud returns user data that also write the files.
func (u userData) forNoCloud() ([]byte, error) {
	if len(u.files) == 0 {
		return u.Data, nil
	}
	own := u.Data
	if r, err := gzip.NewReader(bytes.NewReader(own)); err == nil { // cloud-init finds no message inside of a compressed part
		if own, err = io.ReadAll(io.LimitReader(r, maxUnpacked+1)); err != nil || len(own) > maxUnpacked {
			return nil, cloud.Bad("Beside personality, compressed user_data must unpack to at most %d bytes.", maxUnpacked)
		}
	}
	own, err := userinput.UserData(own)
	if err != nil {
		return nil, err
	}
	const part = "Content-Type: %s\nContent-Transfer-Encoding: base64\n\n%s"
	first := string(own)
	if head, _, _ := strings.Cut(strings.ToLower(first), "\n\n"); strings.HasPrefix(head, "#") || !strings.Contains(head, "mime-version:") {
		first = fmt.Sprintf(part, "text/plain", base64.StdEncoding.EncodeToString(own)) // cloud-init finds its type by its first line
	}
	second := "Merge-Type: list(append)+dict(no_replace,recurse_list)+str()\n" + // or it would replace the user's write_files
		fmt.Sprintf(part, "text/cloud-config", base64.StdEncoding.EncodeToString(writing(u.files)))
	return fmt.Appendf(nil, "MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=%s\n\n--%[1]s\n%s\n--%[1]s\n%[3]s\n--%[1]s--\n", rand.Text(), first, second), nil
}
