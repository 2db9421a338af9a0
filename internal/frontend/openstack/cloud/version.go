package cloud

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// The highest microversions.
const (
	maxCompute = 67
	maxVolume  = 60
)

// released is the time that the lists of versions name.
const released = "2026-12-25T00:00:00Z"

// negotiate reads the microversion of a request, and names it in the answer.
func (c *Call) negotiate(s service) error {
	name, major, least, most := "compute", "2.", 1, maxCompute
	if s == Cinder {
		name, major, least, most = "volume", "3.", 0, maxVolume
	} else if s != Nova {
		return nil
	}
	asked := ""
	if s == Nova {
		asked = c.Request.Header.Get("X-OpenStack-Nova-API-Version")
	}
	for part := range strings.SplitSeq(strings.Join(c.Request.Header.Values("OpenStack-API-Version"), ","), ",") {
		if of, version, _ := strings.Cut(strings.TrimSpace(part), " "); strings.EqualFold(of, name) {
			asked = version
		}
	}
	minor, err := strconv.Atoi(strings.TrimPrefix(asked, major))
	switch {
	case asked == "":
		minor = least
	case asked == "latest":
		minor = most
	case err != nil || !strings.HasPrefix(asked, major) || minor < least || minor > most:
		return Fail(http.StatusNotAcceptable, "Version %.20s is not supported by the API. Minimum is %s%d and maximum is %s%d.", asked, major, least, major, most)
	}
	c.Minor = minor
	c.Writer.Header().Set("OpenStack-API-Version", fmt.Sprint(name, " ", major, minor))
	if c.Writer.Header().Set("Vary", "OpenStack-API-Version"); s == Nova {
		c.Writer.Header().Set("X-OpenStack-Nova-API-Version", fmt.Sprint(major, minor))
	}
	return nil
}

// Needs returns the error for a route that a later microversion has added.
func (c *Call) Needs(minor int) error {
	if c.Minor < minor {
		return Fail(http.StatusNotFound, "This request needs the microversion .%d or a later one.", minor)
	}
	return nil
}

// Since returns a member of an answer from a microversion on, and nil before.
func Since[T any](c *Call, minor int, v T) *T {
	if c.Minor < minor {
		return nil
	}
	return &v
}

// Version describes a version of an API.
type Version struct {
	ID         string      `json:"id"`
	Status     string      `json:"status"`
	Version    string      `json:"version,omitempty"`
	MinVersion string      `json:"min_version,omitempty"`
	Updated    string      `json:"updated,omitempty"`
	Links      []Link      `json:"links"`
	MediaTypes []mediaType `json:"media-types,omitempty"`
}

type mediaType struct {
	Base string `json:"base"`
	Type string `json:"type"`
}

// DescribeVersion returns the current version of an API.
func (c *Call) DescribeVersion(s service) Version {
	self := func(path string) []Link { return []Link{{c.URL(path), "self"}} }
	media := func(name string) []mediaType {
		return []mediaType{{"application/json", "application/vnd.openstack." + name}}
	}
	switch s {
	case Nova:
		return Version{ID: "v2.1", Status: "CURRENT", Version: fmt.Sprint("2.", maxCompute), MinVersion: "2.1", Updated: released, Links: self("/compute/v2.1/")}
	case Cinder:
		return Version{ID: "v3.0", Status: "CURRENT", Version: fmt.Sprint("3.", maxVolume), MinVersion: "3.0", Updated: released, Links: self("/volume/v3/"), MediaTypes: media("volume+json;version=3")}
	case Glance:
		return Version{ID: "v2.6", Status: "CURRENT", Links: self("/image/v2/")}
	case Neutron:
		return Version{ID: "v2.0", Status: "CURRENT", Links: self("/network/v2.0/")}
	default:
		return Version{ID: "v3.14", Status: "stable", Updated: released, Links: self("/v3/"), MediaTypes: media("identity-v3+json")}
	}
}

// Versions adds the list of a service's versions at its root.
func (r Router) Versions(status int) {
	r.Add(Public, "GET ", status, func(c *Call) (any, error) {
		if r.service == Nova {
			return Object{"versions": []Version{c.OldCompute(), c.DescribeVersion(Nova)}}, nil
		}
		return Object{"versions": []Version{c.DescribeVersion(r.service)}}, nil
	})
}

// OldCompute returns Nova's version without microversions.
func (c *Call) OldCompute() Version {
	return Version{ID: "v2.0", Status: "SUPPORTED", Updated: released, Links: []Link{{c.URL("/compute/v2/"), "self"}}}
}
