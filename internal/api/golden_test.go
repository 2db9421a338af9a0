package api_test

import (
	"bytes"
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/invopop/jsonschema"

	"scstore"
	"scstore/internal/api"
)

var rewrite = flag.Bool("rewrite", false, "write openapi.json and the types of package client")

// The parts of an OpenAPI 3.0 document that have no fixed text.
type (
	operation struct {
		ID          string              `json:"operationId"`
		Description string              `json:"description"`
		Tags        []string            `json:"tags"`
		Security    []struct{}          `json:"security,omitzero"` // empty: no account is needed
		Role        string              `json:"x-scstore-role"`
		Job         string              `json:"x-scstore-job,omitempty"`
		Audited     bool                `json:"x-scstore-audited,omitempty"`
		Parameters  []parameter         `json:"parameters,omitempty"`
		Body        *payload            `json:"requestBody,omitempty"`
		Responses   map[string]*payload `json:"responses"`
	}
	parameter struct {
		Name        string             `json:"name"`
		In          string             `json:"in"`
		Required    bool               `json:"required,omitempty"`
		Description string             `json:"description,omitempty"`
		Schema      *jsonschema.Schema `json:"schema"`
	}
	payload struct {
		Description string           `json:"description,omitempty"`
		Required    bool             `json:"required,omitempty"`
		Content     map[string]media `json:"content"`
	}
	media struct {
		Schema *jsonschema.Schema `json:"schema"`
	}
)

const document = `{"openapi": "3.0.3",
"info": {"title": "scstore", "version": "1", "description": "The API of a host. A name in a path is one segment: write its slashes as %%2F. An id can stand for a name."},
"security": [{"token": []}],
"paths": %s,
"components": {"securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": "Over TLS. The local socket needs none."}}, "schemas": %s}}`

// describer collects the schemas of an OpenAPI document.
type describer struct {
	reflector jsonschema.Reflector
	methods   map[string]string // the comments of the client's methods
	schemas   jsonschema.Definitions
	types     map[string]reflect.Type // of the schemas
	sent      map[string]bool         // schemas that requests have
	enums     enums
}

func newDescriber(t *testing.T) *describer {
	t.Helper()
	t.Chdir("../..")
	d := &describer{methods: map[string]string{}, schemas: jsonschema.Definitions{}, types: map[string]reflect.Type{}, sent: map[string]bool{}, enums: newEnums()}
	d.reflector = jsonschema.Reflector{Anonymous: true, AllowAdditionalProperties: true, Mapper: scalarSchema, Namer: func(t reflect.Type) string {
		if t.Name() == "" || t.Kind() != reflect.Struct {
			return ""
		}
		name := strings.ToUpper(t.Name()[:1]) + t.Name()[1:]
		d.types[name] = t
		return name
	}}
	if err := d.reflector.AddGoComments("scstore", "internal/api", jsonschema.WithFullComment()); err != nil {
		t.Fatal(err)
	}
	names, _ := filepath.Glob("internal/api/*.go")
	for _, name := range append(names, "internal/api/job/job.go") {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		d.enums.collect(file)
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Recv == nil {
				continue
			}
			if id, ok := f.Recv.List[0].Type.(*ast.Ident); ok && id.Name == "Calls" || d.methods[f.Name.Name] == "" && isClient(f.Recv.List[0].Type) {
				d.methods[f.Name.Name] = f.Doc.Text()
			}
		}
	}
	return d
}

func isClient(receiver ast.Expr) bool {
	star, ok := receiver.(*ast.StarExpr)
	return ok && fmt.Sprint(star.X) == "Client"
}

// scalarSchema describes the types whose JSON the library cannot infer, and gives numbers their size.
func scalarSchema(t reflect.Type) *jsonschema.Schema {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return nil
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &jsonschema.Schema{Type: "string"}
	case t == reflect.TypeFor[[]byte]():
		return &jsonschema.Schema{Type: "string", Format: "byte"}
	case t.Kind() == reflect.Int64, t.Kind() == reflect.Uint64, t.Kind() == reflect.Uint32:
		return &jsonschema.Schema{Type: "integer", Format: "int64"}
	case t.Kind() == reflect.Float64:
		return &jsonschema.Schema{Type: "number", Format: "double"}
	}
	return nil
}

func (d *describer) schema(t reflect.Type, request bool) *jsonschema.Schema {
	s := d.reflector.ReflectFromType(t)
	for name, definition := range s.Definitions {
		d.schemas[name], d.sent[name] = definition, d.sent[name] || request
	}
	s.Version, s.Definitions = "", nil
	return s
}

// goOnly matches what a method's comment says about its arguments in Go.
var goOnly = regexp.MustCompile(`\s+progress, in bytes, may be nil\.|(?s)\n\n.*`)

func (d *describer) operation(e api.Endpoint) operation {
	o := operation{ID: e.ID, Description: e.Summary, Job: e.Job, Audited: e.Audited, Role: roleText(e.Rule), Responses: map[string]*payload{}}
	if text, ok := strings.CutPrefix(goOnly.ReplaceAllString(d.methods[e.ID], ""), e.ID+" "); ok && e.Summary == "" {
		o.Description = strings.ToUpper(text[:1]) + strings.Join(strings.Fields(text[1:]), " ")
	}
	if e.Kind != "" {
		o.ID += strings.ToUpper(string(e.Kind[:1])) + string(e.Kind[1:])
	}
	o.Tags = []string{"host"}
	if _, rest, ok := strings.Cut(e.Route, "/v1/"); ok {
		o.Tags[0], _, _ = strings.Cut(rest, "/")
	}
	if e.Rule.In == api.InPublic {
		o.Security = []struct{}{}
	}
	for _, p := range e.Params {
		if p.Type == reflect.TypeFor[time.Duration]() {
			p.Type = reflect.TypeFor[string]()
		}
		schema := d.schema(p.Type, true)
		d.enums.apply(o.ID+"?"+p.Name, p.Type, schema)
		o.Parameters = append(o.Parameters, parameter{p.Name, p.In, p.In == "path", p.About, schema})
	}
	d.payloads(e, &o)
	return o
}

func (d *describer) payloads(e api.Endpoint, o *operation) {
	const text = "application/json"
	raw := media{&jsonschema.Schema{Type: "string", Format: "binary"}}
	if e.Body != nil {
		o.Body = &payload{Required: true, Content: map[string]media{text: {d.schema(e.Body, true)}}}
	} else if e.Upload {
		o.Body = &payload{Required: true, Content: map[string]media{"application/octet-stream": raw}}
	}
	done := &payload{Description: "Done.", Content: map[string]media{e.Content: raw}}
	if e.Response != nil {
		done.Content = map[string]media{text: {d.schema(e.Response, false)}}
	}
	if e.Lines {
		done.Description = "Lines with the job's progress, of which the last has its result or an error. With Accept: application/json or stream=false, the result alone."
		done.Content["application/x-ndjson"] = media{d.schema(reflect.TypeFor[api.Line](), false)}
		o.Parameters = append(o.Parameters, parameter{Name: "stream", In: "query", Description: "whether the answer has lines; without it, the header Accept decides", Schema: &jsonschema.Schema{Type: "boolean"}})
	}
	o.Responses[strconv.Itoa(e.Status)] = done
	o.Responses["default"] = &payload{Description: "Refused or failed.", Content: map[string]media{text: {d.schema(reflect.TypeFor[api.Error](), false)}}}
}

func roleText(r api.Rule) string {
	switch {
	case r.In == api.InPublic:
		return "none"
	case r.Role == scstore.RoleNone:
		return "any account"
	}
	return r.Role.String() + map[api.Scope]string{
		api.InCluster: " of the cluster", api.InName: " for the name", api.InNetwork: " for the network", api.InAny: " of any project", api.InSelf: " of the cluster, or the user",
	}[r.In]
}

// describe returns the document.
func (d *describer) describe(t *testing.T) []byte {
	t.Helper()
	paths, ids := map[string]map[string]operation{}, map[string]bool{}
	for _, e := range api.Endpoints() {
		method, path, _ := strings.Cut(strings.TrimSuffix(e.Route, "{$}"), " ")
		if paths[path] == nil {
			paths[path] = map[string]operation{}
		}
		o := d.operation(e)
		if o.Description == "" || ids[o.ID] {
			t.Errorf("%s: the client has no method %s with a comment, or another endpoint has that id", e.Route, e.ID)
		}
		paths[path][strings.ToLower(method)], ids[o.ID] = o, true
	}
	d.schema(reflect.TypeFor[api.Event](), false)
	for name, s := range d.schemas {
		d.relax(name, s)
	}
	d.enums.checkAllUsed(t)
	pathsText, _ := json.Marshal(paths)
	schemasText, _ := json.Marshal(d.schemas)
	var out bytes.Buffer
	if err := json.Indent(&out, bytes.ReplaceAll(fmt.Appendf(nil, document, pathsText, schemasText), []byte("#/$defs/"), []byte("#/components/schemas/")), "", " "); err != nil {
		t.Fatal(err)
	}
	return append(out.Bytes(), '\n')
}

// relax says which fields may be missing or null: a request needs none, and Go clients and hosts up to release 0.3
// write nil as null. It also adds the values of enumerations.
func (d *describer) relax(name string, s *jsonschema.Schema) {
	s.Description = strings.Join(strings.Fields(s.Description), " ")
	for _, f := range reflect.VisibleFields(d.types[name]) {
		key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		field, ok := s.Properties.Get(key)
		if !ok {
			continue
		}
		field.Description = strings.Join(strings.Fields(field.Description), " ")
		d.enums.apply(name+"."+key, f.Type, field)
		if slices.Contains(s.Required, key) && slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, f.Type.Kind()) {
			if field.Extras = map[string]any{"nullable": true}; field.Ref != "" {
				field.AllOf, field.Ref = []*jsonschema.Schema{{Ref: field.Ref}}, ""
			}
		}
	}
	if d.sent[name] {
		s.Required = nil
	}
}

// aliases returns a file of package client that publishes the types which clients send, or those which they only receive.
func (d *describer) aliases(t *testing.T, sent bool) []byte {
	t.Helper()
	text := []byte("// Code generated by make golden. DO NOT EDIT.\n\npackage client\n\nimport \"scstore/internal/api\"\n")
	for _, name := range slices.Sorted(maps.Keys(d.types)) {
		if typ := d.types[name]; typ.PkgPath() == "scstore/internal/api" && typ.Name() == name && d.sent[name] == sent {
			comment := strings.ReplaceAll(d.reflector.CommentMap[typ.PkgPath()+"."+name], "\n", "\n// ")
			text = fmt.Appendf(text, "\n// %s\ntype %s = api.%[2]s\n", comment, name)
		}
	}
	source, err := format.Source(text)
	if err != nil {
		t.Fatal(err)
	}
	return source
}

func TestGolden_OpenAPIAndClientFollowTheEndpoints(t *testing.T) {
	d := newDescriber(t)
	for path, want := range map[string][]byte{"internal/api/openapi.json": d.describe(t), "client/requests.go": d.aliases(t, true), "client/responses.go": d.aliases(t, false)} {
		if *rewrite {
			if err := os.WriteFile(path, want, 0o644); err != nil {
				t.Fatal(err)
			}
		} else if got, _ := os.ReadFile(path); !bytes.Equal(got, want) {
			t.Errorf("%s is out of date: run make golden", path)
		}
	}
}
