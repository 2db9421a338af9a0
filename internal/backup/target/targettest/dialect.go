package targettest

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Dialect is the way in which a provider lists the versions of objects.
type Dialect int

const (
	// Amazon is the form of the S3 API.
	Amazon Dialect = iota
	// Ceph adds the tenant of the bucket (src/rgw/rgw_rest_s3.cc, send_common_versioned_response).
	Ceph
	// Google has other names for the root, the versions and the markers (https://cloud.google.com/storage/docs/xml-api/get-bucket-list).
	Google
	// Deaf ignores the request for versions, and lists the current objects.
	Deaf
)

func (d Dialect) String() string { return [...]string{"Amazon", "Ceph", "Google", "Deaf"}[d] }

// Version is one version of an object in a listing.
type Version struct {
	Key, ID  string
	Bytes    int64
	Modified time.Time
	Replaced bool
}

// pageEntries is small, so that most listings have several pages.
const pageEntries = 7

// WriteListing answers the query of a listing. all has the versions of a bucket by key, the newest of each key first.
func (d Dialect) WriteListing(w io.Writer, query url.Values, all []Version) {
	versions := query.Has("versions") && d != Deaf
	root, id, keyMarker, idMarker := "ListVersionsResult", "VersionId", "key-marker", "version-id-marker"
	next := "<NextKeyMarker>%s</NextKeyMarker><NextVersionIdMarker>%s</NextVersionIdMarker>"
	switch {
	case !versions:
		root, keyMarker, next = "ListBucketResult", "continuation-token", "<NextContinuationToken>%s</NextContinuationToken><!-- %s -->"
	case d == Google:
		root, id, keyMarker, idMarker = "ListBucketResult", "Generation", "marker", "generation-marker"
		next = "<NextMarker>%s</NextMarker><NextGenerationMarker>%s</NextGenerationMarker>"
	}
	entries := entriesOf(all, query.Get("prefix"), versions)
	if key := query.Get(keyMarker); key != "" {
		last := slices.IndexFunc(entries, func(v Version) bool { return v.Key == key && v.ID == cmp.Or(query.Get(idMarker), v.ID) })
		entries = slices.DeleteFunc(entries[last+1:], func(v Version) bool { return v.Key < key })
	}
	fmt.Fprintf(w, `<?xml version="1.0" encoding="UTF-8"?><%s xmlns="http://s3.amazonaws.com/doc/2006-03-01/">`, root)
	if d == Ceph {
		fmt.Fprint(w, "<Tenant>customers</Tenant>")
	}
	fmt.Fprintf(w, "<Name>bucket</Name><IsTruncated>%v</IsTruncated>", len(entries) > pageEntries)
	if len(entries) > pageEntries {
		entries = entries[:pageEntries]
		fmt.Fprintf(w, next, entries[pageEntries-1].Key, entries[pageEntries-1].ID)
	}
	for _, v := range entries {
		facts := fmt.Sprintf("<Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified>",
			v.Key, v.Bytes, v.Modified.UTC().Format(time.RFC3339Nano))
		switch {
		case strings.HasSuffix(v.Key, "/"):
			fmt.Fprintf(w, "<CommonPrefixes><Prefix>%s</Prefix></CommonPrefixes>", v.Key)
		case versions:
			fmt.Fprintf(w, "<Version>%s<%s>%s</%[2]s><IsLatest>%[4]v</IsLatest></Version>", facts, id, v.ID, !v.Replaced)
		default:
			fmt.Fprintf(w, "<Contents>%s</Contents>", facts)
		}
	}
	fmt.Fprintf(w, "</%s>", root)
}

// entriesOf returns the objects and the folders directly below a prefix.
func entriesOf(all []Version, prefix string, versions bool) (entries []Version) {
	for _, v := range all {
		rest, has := strings.CutPrefix(v.Key, prefix)
		if folder, _, isBelow := strings.Cut(rest, "/"); isBelow {
			v = Version{Key: prefix + folder + "/"}
		}
		if has && (versions || !v.Replaced) {
			entries = append(entries, v)
		}
	}
	return slices.Compact(entries)
}
