package cloud

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

// refusal reports whether an error blames the request.
func refusal(err error) bool { return FaultOf(err).Status < http.StatusInternalServerError }

func FuzzDecode(f *testing.F) {
	f.Add(`{"name": "x", "size": "7", "on": "yes", "text": null, "other": []}`)
	f.Fuzz(func(t *testing.T, text string) {
		var req struct {
			Common
			Size Number           `json:"size"`
			On   Flag             `json:"on"`
			Text Nullable[string] `json:"text"`
		}
		if err := Decode([]byte(text), &req); err != nil && !refusal(err) {
			t.Error(err)
		}
	})
}

// A query selects some of the answers, or is refused.
func FuzzSearch(f *testing.F) {
	f.Add("/network", "fixed_ips=ip_address_substr=10.&tags-any=a,b&created_at=gt:2026-01-01&sort=name:asc&limit=1&marker=1&up=True&fields=id")
	f.Add("/image", `name=in:a,"b"&sort_key=size&sort_dir=desc&offset=1`)
	f.Add("/volume", "name~=a&metadata={'k': 'v'}")
	f.Add("/volume", `name=['a', u"b\\"]&size=3.0&metadata={"k": 1,}`)
	f.Add("/v3", "name__istartswith=A&up")
	type answer struct {
		ID       string            `json:"id"`
		Name     string            `json:"name"`
		Size     int               `json:"size"`
		Up       bool              `json:"up"`
		Tags     []string          `json:"tags"`
		Created  string            `json:"created_at"`
		Metadata map[string]string `json:"metadata"`
		Fixed    []Object          `json:"fixed_ips"`
	}
	all := []answer{{ID: "1"}, {"2", "a", 3, true, []string{"a"}, Zulu(Epoch), map[string]string{"k": "v"}, []Object{{"ip_address": "10.0.0.2"}}}}
	f.Fuzz(func(t *testing.T, api, query string) {
		c := &Call{Request: httptest.NewRequest(http.MethodGet, "/", nil)}
		c.Request.URL.Path = api
		c.Query, _ = url.ParseQuery(query) // a route refuses what cannot be read
		if found, _, err := Search(c, answer{}, all); len(found) > len(all) || err != nil && !refusal(err) {
			t.Errorf("%v, %v", found, err)
		}
	})
}

func FuzzNegotiate(f *testing.F) {
	f.Add("compute 2.67, volume latest")
	f.Fuzz(func(t *testing.T, header string) {
		c := &Call{Writer: httptest.NewRecorder(), Request: &http.Request{Header: http.Header{"Openstack-Api-Version": {header}}}}
		if err := c.negotiate(Nova); err == nil && (c.Minor < 1 || c.Minor > maxCompute) {
			t.Errorf("microversion %d", c.Minor)
		}
	})
}
