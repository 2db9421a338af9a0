package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/e2e"
)

// Programs outside of this module use the API: by package client, and by a client that is generated from the host's
// OpenAPI document.
//
//test:slow
func TestVM_ProgramsOfOtherModules(t *testing.T) {
	s := openSites(t, e2e.SitesOptions{Binary: program, Names: []string{"a", "b"}})
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	c, dir := s.Client("a"), t.TempDir()
	defer c.Close()
	check(t, os.WriteFile(filepath.Join(dir, "disk.raw"), bootSector(), 0o600))
	at(t, s, "a", "image", "import", filepath.Join(dir, "disk.raw"), "boot")
	var document strings.Builder
	check(t, c.CopyAnswer(t.Context(), &document, "/v1/openapi.json"))
	check(t, os.CopyFS(dir, os.DirFS("testdata/programs")))
	check(t, os.WriteFile(filepath.Join(dir, "generated", "openapi.json"), []byte(document.String()), 0o600))

	root, err := filepath.Abs("..")
	check(t, err)
	for name, prepare := range map[string]string{
		"native": `cp "$1/go.sum" . && go mod edit -require scstore@v0.0.0 -replace scstore="$1"`,
		"generated": `go run github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0 -package main -generate types,client -o client.go openapi.json
go mod edit -require github.com/oapi-codegen/runtime@v1.9.1`,
	} {
		module := filepath.Join(dir, name)
		tool(t, "sh", "-ec", "cd \"$0\"; go mod init example.org/program\n"+prepare+"\ngo build -mod=mod -o program .", module, root)
		if got, want := strings.TrimSpace(tool(t, filepath.Join(module, "program"), c.Addr().Address)), "b/b1 running\n[shop/web]\ntrue"; got != want {
			t.Errorf("%s prints %q, want %q", name, got, want)
		}
	}
}
