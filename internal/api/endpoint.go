package api

import (
	"cmp"
	"context"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"scstore/internal/base/invariant"
)

// op declares an endpoint. The server, the client, authorization, the audit log and the OpenAPI document all follow
// from it. In is a struct: its fields with the tags path and query are parameters, and its field Body is the request's
// JSON (params.go). Out is the response's JSON.
type op[In, Out any] struct {
	id    string // the method of Client, whose comment describes the endpoint
	route string // as in "POST /v1/volumes/{name}/resize"
	kinds []Kind // {kind} in the route stands for each of these

	rule Rule
	also func(context.Context, In) error // checks the roles for further names in the request
	// despiteLock: the lock of a VM does not refuse it. Every other change of a VM or a volume in the path is refused.
	despiteLock bool
	changesVM   func(In) string // the VM that the body names, if its lock refuses the request

	// rearranges is for a call after which existing volumes may inherit other policies.
	rearranges func(In) Rearrangement

	// One of these calls the service; work also reports progress. With neither, Server.routes names a handler.
	serve func(ctx context.Context, s Service, in In) (Out, error)
	work  func(ctx context.Context, s Service, in In, progress progress) (Out, error)

	job   string          // the kind of its job, whose Result has a field of type *Out; empty: it is none
	plain bool            // the job answers with Out, and never with lines
	about func(In) string // the name in the body that the job is about, so that its tenant sees it

	// audit describes the change for the audit log. An endpoint that is no GET has it, or unaudited says why not.
	audit     func(In, Out) Change
	unaudited string

	created bool   // the status is 201
	maxBody int64  // 0: MaxRequestBytes
	content string // the media type of a response that is no JSON
	upload  bool   // the request's body is a file or a stream of frames
	summary string // for an endpoint without a method of Client

	params []param
}

// progress reports bytes.
type progress = func(done, total int64)

// Change is an entry of the audit log. The zero value is none, as for a dry run.
type Change struct {
	Kind, Subject string
	What          string   // continues the sentence that begins with Kind and Subject
	Fields        []string // names and values in turns; empty values are left out
}

func changed[K ~string](kind K, subject, what string, fields ...string) Change {
	return Change{string(kind), subject, what, fields}
}

// unless returns no change for a dry run.
func (c Change) unless(dryRun bool) Change {
	if dryRun {
		return Change{}
	}
	return c
}

func number[N int | int64 | uint16 | uint64](n N) string { return strconv.FormatInt(int64(n), 10) }

func commas(list []string) string { return strings.Join(list, ",") }

// declaration is an op of any types.
type declaration interface {
	endpoints() []Endpoint
	register(router)
}

// declarations has all of them. It is complete when the package is initialized.
var declarations []declaration

// declare checks an op and adds it to the API.
func declare[In, Out any](o op[In, Out]) *op[In, Out] {
	invariant.Check(o.rule.In != 0, "%s has no rule", o.route)
	invariant.Check(strings.HasPrefix(o.route, http.MethodGet) || (o.audit == nil) != (o.unaudited == ""), "%s must be audited, or say why it is not", o.route)
	invariant.Check(o.rearranges == nil || hasWarnings[Out](), "%s cannot warn", o.route)
	o.params = paramsOf(reflect.TypeFor[In]())
	declarations = append(declarations, &o)
	return &o
}

// Endpoint describes a route of the API.
type Endpoint struct {
	ID, Route string
	Kind      Kind // of a route that exists for several
	Rule      Rule
	Job       string
	Lines     bool // it answers in lines, unless the request has ?stream=0
	Audited   bool
	Status    int
	Summary   string

	Params         []Param
	Body, Response reflect.Type // nil: there is no JSON
	Content        string       // the media type of a response that is no JSON
	Upload         bool
}

// Endpoints lists the routes by path and method.
func Endpoints() (all []Endpoint) {
	for _, d := range declarations {
		all = append(all, d.endpoints()...)
	}
	slices.SortFunc(all, func(a, b Endpoint) int {
		return cmp.Or(strings.Compare(strings.Fields(a.Route)[1], strings.Fields(b.Route)[1]), strings.Compare(a.Route, b.Route))
	})
	return all
}

func (o *op[In, Out]) endpoints() (all []Endpoint) {
	e := Endpoint{
		ID: o.id, Route: o.route, Rule: o.rule, Job: o.job, Lines: o.job != "" && !o.plain, Audited: o.audit != nil, Status: o.status(),
		Summary: o.summary, Content: o.content, Upload: o.upload,
	}
	for _, p := range o.params {
		switch p.In {
		case inPath, inQuery:
			e.Params = append(e.Params, p.Param)
		case inBody:
			e.Body = p.Type
		}
	}
	if o.content == "" {
		e.Response = reflect.TypeFor[Out]()
	}
	for _, kind := range o.kinds {
		e.Kind, e.Route = kind, strings.Replace(o.route, "{kind}", kind.plural(), 1)
		all = append(all, e)
	}
	if all == nil {
		return []Endpoint{e}
	}
	return all
}

func (o *op[In, Out]) status() int {
	if o.created {
		return http.StatusCreated
	}
	return http.StatusOK
}

// run calls the service.
func (o *op[In, Out]) run(ctx context.Context, s Service, in In, progress progress) (Out, error) {
	if o.work != nil {
		return o.work(ctx, s, in, progress)
	}
	return o.serve(ctx, s, in)
}

// resultField returns the field of a job's result that has the type *Out.
func resultField[Out any](r *Result) **Out {
	for _, field := range reflect.ValueOf(r).Elem().Fields() {
		if p, ok := field.Addr().Interface().(**Out); ok {
			return p
		}
	}
	invariant.Check(false, "Result has no field for %s", reflect.TypeFor[Out]())
	return nil
}
