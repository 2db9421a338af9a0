package openstack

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
func (c *call) negotiate(s service) error {
	name, major, least, most := "compute", "2.", 1, maxCompute
	if s == cinder {
		name, major, least, most = "volume", "3.", 0, maxVolume
	} else if s != nova {
		return nil
	}
	asked := ""
	if s == nova {
		asked = c.r.Header.Get("X-OpenStack-Nova-API-Version")
	}
	for part := range strings.SplitSeq(strings.Join(c.r.Header.Values("OpenStack-API-Version"), ","), ",") {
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
		return fail(http.StatusNotAcceptable, "Version %.20s is not supported by the API. Minimum is %s%d and maximum is %s%d.", asked, major, least, major, most)
	}
	c.minor = minor
	c.w.Header().Set("OpenStack-API-Version", fmt.Sprint(name, " ", major, minor))
	if c.w.Header().Set("Vary", "OpenStack-API-Version"); s == nova {
		c.w.Header().Set("X-OpenStack-Nova-API-Version", fmt.Sprint(major, minor))
	}
	return nil
}

// needs returns the error for a route that a later microversion has added.
func (c *call) needs(minor int) error {
	if c.minor < minor {
		return fail(http.StatusNotFound, "This request needs the microversion .%d or a later one.", minor)
	}
	return nil
}

// since returns a member of an answer from a microversion on, and nil before.
func since[T any](c *call, minor int, v T) *T {
	if c.minor < minor {
		return nil
	}
	return &v
}

// version describes a version of an API.
type version struct {
	ID         string      `json:"id"`
	Status     string      `json:"status"`
	Version    string      `json:"version,omitempty"`
	MinVersion string      `json:"min_version,omitempty"`
	Updated    string      `json:"updated,omitempty"`
	Links      []link      `json:"links"`
	MediaTypes []mediaType `json:"media-types,omitempty"`
}

type mediaType struct {
	Base string `json:"base"`
	Type string `json:"type"`
}

func (c *call) version(s service) version {
	self := func(path string) []link { return []link{{c.url(path), "self"}} }
	media := func(name string) []mediaType {
		return []mediaType{{"application/json", "application/vnd.openstack." + name}}
	}
	switch s {
	case nova:
		return version{ID: "v2.1", Status: "CURRENT", Version: fmt.Sprint("2.", maxCompute), MinVersion: "2.1", Updated: released, Links: self("/compute/v2.1/")}
	case cinder:
		return version{ID: "v3.0", Status: "CURRENT", Version: fmt.Sprint("3.", maxVolume), MinVersion: "3.0", Updated: released, Links: self("/volume/v3/"), MediaTypes: media("volume+json;version=3")}
	case glance:
		return version{ID: "v2.6", Status: "CURRENT", Links: self("/image/v2/")}
	case neutron:
		return version{ID: "v2.0", Status: "CURRENT", Links: self("/network/v2.0/")}
	default:
		return version{ID: "v3.14", Status: "stable", Updated: released, Links: self("/v3/"), MediaTypes: media("identity-v3+json")}
	}
}

// versions adds the list of a service's versions at its root.
func (r router) versions(status int) {
	r.add(Public, "GET ", status, func(c *call) (any, error) {
		if r.service == nova {
			return object{"versions": []version{c.oldCompute(), c.version(nova)}}, nil
		}
		return object{"versions": []version{c.version(r.service)}}, nil
	})
}

func (c *call) oldCompute() version {
	return version{ID: "v2.0", Status: "SUPPORTED", Updated: released, Links: []link{{c.url("/compute/v2/"), "self"}}}
}
