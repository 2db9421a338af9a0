package target

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"scstore"
)

// The S3 client cannot list the versions at some providers, so this file does. Ceph adds an element Tenant, which the client
// refuses (https://github.com/minio/minio-go/issues/1760). Google answers with another root element, and calls versions
// generations (https://cloud.google.com/storage/docs/xml-api/get-bucket-list). It has a header that asks for Amazon's form,
// but may refuse its own headers beside Amazon's signature. So both forms are read, and unknown elements are ignored.

const (
	maxPageBytes = 16 << 20
	// emptySum is the SHA-256 of a request without a body.
	emptySum = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
)

// versionPage is one page of a listing of versions. It leaves out the delete markers.
type versionPage struct {
	XMLName      xml.Name
	EncodingType string
	Versions     []listedVersion `xml:"Version"`
	Folders      []string        `xml:"CommonPrefixes>Prefix"`
	// Contents come from a server that has not understood the request, and lists the current objects.
	Contents []struct{}

	IsTruncated                      bool
	NextKeyMarker                    string
	NextVersionID                    string `xml:"NextVersionIdMarker"`
	NextMarker, NextGenerationMarker string
}

type listedVersion struct {
	Key          string
	ID           string `xml:"VersionId"`
	Generation   string
	IsLatest     bool
	Size         int64
	LastModified time.Time
}

var errNoVersionListing = fmt.Errorf("the server lists the current objects when it is asked for their versions: %w", scstore.ErrInvalid)

// parseVersionPage reads a page, and decodes the names in it.
func parseVersionPage(body io.Reader) (page versionPage, err error) {
	if err := xml.NewDecoder(io.LimitReader(body, maxPageBytes)).Decode(&page); err != nil {
		return page, fmt.Errorf("the server has sent something else instead of a listing (%s)", err.Error())
	} else if root := page.XMLName.Local; root != "ListVersionsResult" && root != "ListBucketResult" {
		return page, fmt.Errorf("the server has sent a document %.60q instead of a listing", root)
	} else if len(page.Contents) > 0 {
		return page, errNoVersionListing
	} else if page.EncodingType != "url" {
		return page, nil
	}
	names := []*string{&page.NextKeyMarker, &page.NextMarker}
	for i := range page.Versions {
		names = append(names, &page.Versions[i].Key)
	}
	for i := range page.Folders {
		names = append(names, &page.Folders[i])
	}
	for _, name := range names {
		if *name, err = url.QueryUnescape(*name); err != nil {
			return page, err
		}
	}
	return page, nil
}

// markers returns the parameters that ask for the next page, in the form in which the server has answered.
func (p *versionPage) markers() map[string]string {
	all := map[string]string{
		"key-marker": p.NextKeyMarker, "version-id-marker": p.NextVersionID,
		"marker": p.NextMarker, "generation-marker": p.NextGenerationMarker,
	}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

// eachVersion calls found for the versions and the folders whose keys have a prefix, until that returns an error.
func (b *bucket) eachVersion(ctx context.Context, prefix string, found func(Object) error) error {
	var markers map[string]string
	for {
		page, err := b.versionPage(ctx, prefix, markers)
		if err != nil {
			return err
		}
		for _, o := range page.objects() {
			if err := found(o); err != nil {
				return err
			}
		}
		if !page.IsTruncated {
			return nil
		}
		next := page.markers()
		if len(next) == 0 || maps.Equal(next, markers) {
			return errors.New("the server breaks a listing off, and does not say where it goes on")
		}
		markers = next
	}
}

// objects returns the versions and the folders of a page, with their whole keys as names.
func (p *versionPage) objects() (list []Object) {
	for _, v := range p.Versions {
		o := Object{Name: v.Key, Version: v.ID, Bytes: v.Size, Modified: v.LastModified.Truncate(time.Millisecond), Replaced: !v.IsLatest}
		if o.Version == "" {
			o.Version = v.Generation
		}
		list = append(list, o)
	}
	for _, name := range p.Folders {
		list = append(list, Object{Name: name})
	}
	return list
}

func (b *bucket) versionPage(ctx context.Context, prefix string, markers map[string]string) (versionPage, error) {
	query := url.Values{"versions": {""}, "prefix": {prefix}, "delimiter": {"/"}, "encoding-type": {"url"}}
	for name, value := range markers {
		query.Set(name, value)
	}
	req, err := b.signedRequest(ctx, query)
	if err != nil {
		return versionPage{}, err
	}
	resp, err := b.transport.RoundTrip(req)
	if err != nil {
		return versionPage{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return parseVersionPage(resp.Body)
	}
	refusal := minio.ErrorResponse{Code: resp.Status}
	_ = xml.NewDecoder(io.LimitReader(resp.Body, maxPrologBytes)).Decode(&refusal) // otherwise the status says it
	refusal.StatusCode = resp.StatusCode
	return versionPage{}, refusal
}

// signedRequest returns a GET request for the bucket itself. The client knows its region, and whether its name is part of
// the host or of the path. It tells the latter only in a URL that it has signed.
func (b *bucket) signedRequest(ctx context.Context, query url.Values) (*http.Request, error) {
	region, err := b.client.GetBucketLocation(ctx, b.name)
	if err != nil {
		return nil, err
	}
	const anyObject = "o"
	address, err := b.client.PresignedGetObject(ctx, b.name, anyObject, time.Minute, nil)
	if err != nil {
		return nil, err
	}
	address.Path, address.RawQuery = address.Path[:len(address.Path)-len(anyObject)], s3utils.QueryEncode(query)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Amz-Content-Sha256", emptySum)
	return signer.SignV4(*req, b.accessKey, b.secretKey, "", region), nil
}
