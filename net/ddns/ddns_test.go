package ddns_test

import (
	"strings"
	"testing"

	"scstore/net/ddns"
)

const key = "hmac-sha256:web.:c2VjcmV0"

var keys = map[string]bool{
	key: true, " HMAC-SHA256:web.:c2VjcmV0\r\n": true,
	"key \"web.\" {\r\n\talgorithm hmac-sha256;\r\n\tsecret \"c2VjcmV0\";\r\n};\r\n": true,
	"": false, "c2VjcmV0": false, "hmac-md5:web.:c2VjcmV0": false, "hmac-sha256:web.:": false, "hmac-sha256::c2VjcmV0": false, "hmac-sha256:web.:c2VjcmV0!": false,
}

func TestKey_IsReadAsPeopleHaveItAndNeverShown(t *testing.T) {
	for text, good := range keys {
		if got, err := ddns.Key(text); good && got != key || !good && (err == nil || strings.Contains(err.Error(), "c2VjcmV0")) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

func FuzzKey(f *testing.F) {
	for text := range keys {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := ddns.Key(text); err == nil && strings.Count(got, ":") != 2 {
			t.Errorf("%q has not three parts", got)
		}
	})
}
