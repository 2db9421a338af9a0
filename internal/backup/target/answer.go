package target

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// maxPrologBytes limits the part of an XML document before the end of its first tag.
const maxPrologBytes = 4 << 10

// checkAnswer returns an error for an answer with status 200 that is not what was asked for, and then closes its body.
// Gateways send their own pages with that status. The S3 client would take any XML document for the last page of a listing
// (I2), and any page for the content of an object.
func checkAnswer(req *http.Request, resp *http.Response) (err error) {
	if resp.StatusCode != http.StatusOK || req.Method != http.MethodGet {
		return nil
	}
	contentType, wantedRange := resp.Header.Get("Content-Type"), req.Header.Get("Range")
	switch query := req.URL.Query(); {
	case query.Has("list-type"):
		err = checkRootElement(resp, "ListBucketResult")
	case wantedRange == "" || resp.ContentLength == 0:
	case strings.Contains(contentType, "xml") || strings.Contains(contentType, "html"):
		err = fmt.Errorf("the server has sent a page of type %.60q instead of an object", contentType)
	case !strings.HasPrefix(wantedRange, "bytes=0-"):
		err = errors.New("the server has sent a whole object instead of a part of it")
	}
	if err != nil {
		_ = resp.Body.Close() // the answer is of no use
	}
	return err
}

// checkRootElement reads the beginning of a body, and puts it back.
func checkRootElement(resp *http.Response, want string) error {
	var read bytes.Buffer
	document := xml.NewDecoder(io.TeeReader(io.LimitReader(resp.Body, maxPrologBytes), &read))
	for {
		token, err := document.Token()
		if err != nil {
			return fmt.Errorf("the server has sent something else instead of a listing (%s)", err.Error())
		}
		root, isElement := token.(xml.StartElement)
		if !isElement {
			continue
		} else if root.Name.Local != want {
			return fmt.Errorf("the server has sent a document %.60q instead of a listing", root.Name.Local)
		}
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(&read, resp.Body), resp.Body}
		return nil
	}
}
