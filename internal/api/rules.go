package api

import (
	"fmt"
	"maps"
	"net/http"

	"scstore"
	"scstore/internal/asker"
)

// Rule says who may use a route. The server applies it before it reads a body or begins a job. The service
// (internal/guard) then checks the names in the body, and hides parts of the answer.
type Rule struct {
	Role  scstore.Role
	In    Scope
	Hosts bool // other hosts may use it, for somebody whom they have checked
}

// Scope says where an account needs the role of a Rule.
type Scope uint8

// The scopes.
const (
	InCluster Scope = iota // in the whole cluster
	InName                 // for the volume or machine in the path
	InNetwork              // for the network in the path
	InAny                  // in any project
	InSelf                 // nowhere for the own account in the path, else in the cluster
	InPublic               // the client needs no account
)

const (
	anyone   = scstore.RoleNone
	reader   = scstore.RoleReader
	operator = scstore.RoleOperator
	admin    = scstore.RoleAdmin
)

// rules has every route. A server with a route that is missing here does not start.
var rules = map[string]Rule{
	"GET /v1/status":           {reader, InCluster, false},
	"GET /metrics":             {reader, InCluster, false},
	"GET /v1/traffic":          {reader, InCluster, false},
	"GET /{$}":                 {anyone, InPublic, false},
	"GET /page/":               {anyone, InPublic, false},
	"GET /healthz":             {anyone, InPublic, false},
	"GET /readyz":              {anyone, InPublic, false},
	"GET /v1/doctor":           {operator, InCluster, false},
	"POST /v1/scrub":           {operator, InCluster, false},
	"POST /v1/gc":              {operator, InCluster, false},
	"GET /debug/pprof/":        {admin, InCluster, false},
	"GET /debug/pprof/profile": {admin, InCluster, false},
	"GET /debug/pprof/trace":   {admin, InCluster, false},
	"PUT /v1/mounts/{dir}":     {admin, InCluster, false},
	"DELETE /v1/mounts/{dir}":  {admin, InCluster, false},

	"GET /v1/nbd":                      {reader, InAny, false},
	"GET /v1/trash":                    {reader, InCluster, false},
	"GET /v1/volumes":                  {reader, InAny, false},
	"POST /v1/volumes":                 {operator, InAny, true},
	"GET /v1/volumes/{name}":           {reader, InName, true},
	"DELETE /v1/volumes/{name}":        {operator, InName, true},
	"GET /v1/volumes/{name}/data":      {reader, InName, false},
	"GET /v1/volumes/{name}/diff":      {reader, InName, false},
	"POST /v1/volumes/{name}/rename":   {operator, InName, false},
	"POST /v1/volumes/{name}/snapshot": {operator, InName, true},
	"POST /v1/volumes/{name}/rollback": {operator, InName, true},
	"POST /v1/volumes/{name}/resize":   {operator, InName, true},
	"POST /v1/volumes/{name}/move":     {operator, InName, true},
	"POST /v1/volumes/{name}/promote":  {operator, InName, false},
	"GET /v1/volumes/{name}/placement": {reader, InName, false},
	"PUT /v1/volumes/{name}/placement": {operator, InName, false},
	"GET /v1/images":                   {reader, InAny, false},
	"GET /v1/images/{name}":            {reader, InName, true},
	"DELETE /v1/images/{name}":         {operator, InName, true},
	"GET /v1/images/{name}/data":       {reader, InName, false},
	"PUT /v1/images/{name}/data":       {operator, InName, false},
	"POST /v1/images/{name}/rename":    {operator, InName, false},
	"POST /v1/files/{id}/claim":        {admin, InCluster, true},
	"POST /v1/files/{id}/publish":      {admin, InCluster, true},

	"GET /v1/vms":                  {reader, InAny, true},
	"POST /v1/vms":                 {operator, InAny, true},
	"GET /v1/vms/{name}":           {reader, InName, true},
	"DELETE /v1/vms/{name}":        {operator, InName, true},
	"POST /v1/vms/{name}/start":    {operator, InName, true},
	"POST /v1/vms/{name}/stop":     {operator, InName, true},
	"POST /v1/vms/{name}/pause":    {operator, InName, false},
	"POST /v1/vms/{name}/restart":  {operator, InName, true},
	"POST /v1/vms/{name}/migrate":  {operator, InName, true},
	"GET /v1/vms/{name}/history":   {reader, InName, true},
	"GET /v1/vms/{name}/console":   {operator, InName, true},
	"GET /v1/vms/{name}/screen":    {operator, InName, true},
	"POST /v1/vms/{name}/ticket":   {operator, InName, false},
	"GET /v1/screens/{ticket}":     {anyone, InPublic, false},
	"POST /v1/vms/{name}/change":   {operator, InName, true},
	"POST /v1/vms/{name}/snapshot": {operator, InName, true},
	"POST /v1/vms/{name}/rollback": {operator, InName, true},
	"GET /v1/usage":                {reader, InAny, true},
	"GET /v1/offers":               {reader, InCluster, true},
	"POST /v1/fit":                 {reader, InCluster, true},
	"POST /v1/evacuate":            {operator, InCluster, false},

	"GET /v1/schedule":                {reader, InAny, true},
	"POST /v1/schedule/apply":         {operator, InCluster, false},
	"GET /v1/schedule/history":        {reader, InAny, false},
	"GET /v1/schedule/rules":          {reader, InAny, false},
	"POST /v1/schedule/rules":         {operator, InAny, false},
	"GET /v1/demand":                  {reader, InAny, false},
	"POST /v1/demand":                 {admin, InCluster, true},
	"GET /v1/measurements":            {reader, InCluster, true},
	"GET /v1/hosts":                   {reader, InAny, false},
	"GET /v1/hosts/{name}/dependents": {reader, InCluster, true},
	"POST /v1/copies":                 {admin, InCluster, true},
	"POST /v1/hosts/{name}/leaving":   {operator, InCluster, true},

	"GET /v1/networks":                        {reader, InAny, false},
	"POST /v1/networks":                       {operator, InCluster, false},
	"GET /v1/networks/{name}":                 {reader, InNetwork, false},
	"DELETE /v1/networks/{name}":              {operator, InCluster, false},
	"PUT /v1/networks/{name}/ports/{port}":    {operator, InNetwork, false},
	"DELETE /v1/networks/{name}/ports/{port}": {operator, InNetwork, false},
	"PUT /v1/networks/{name}/gateway":         {operator, InCluster, false},
	"PUT /v1/networks/{name}/routing":         {operator, InCluster, false},
	"PUT /v1/networks/{name}/dns":             {operator, InNetwork, false},
	"POST /v1/networks/{name}/rules":          {operator, InNetwork, false},
	"GET /v1/addresses":                       {reader, InAny, false},
	"PUT /v1/addresses/{address}":             {admin, InCluster, false},
	"DELETE /v1/addresses/{address}":          {admin, InCluster, false},
	"PUT /v1/addresses/{address}/port":        {operator, InCluster, false},
	"POST /v1/exposed":                        {operator, InCluster, false},
	"DELETE /v1/exposed/{listen}":             {operator, InCluster, false},
	"GET /v1/flows":                           {reader, InAny, false},

	"GET /v1/cluster":         {reader, InAny, false},
	"DELETE /v1/sites/{name}": {admin, InCluster, false},
	"DELETE /v1/hosts/{name}": {admin, InCluster, false},
	"GET /v1/tokens":          {admin, InCluster, false},
	"POST /v1/tokens":         {admin, InCluster, false},
	"DELETE /v1/tokens/{id}":  {admin, InCluster, false},

	"GET /v1/events":            {reader, InAny, false},
	"GET /v1/jobs":              {reader, InAny, true},
	"GET /v1/jobs/{id}":         {reader, InAny, true},
	"POST /v1/jobs/{id}/cancel": {operator, InAny, true},

	"POST /v1/login":                    {anyone, InPublic, false},
	"GET /v1/users":                     {anyone, InAny, false},
	"POST /v1/users":                    {admin, InCluster, false},
	"DELETE /v1/users/{name}":           {admin, InCluster, false},
	"PUT /v1/users/{name}/password":     {admin, InSelf, false},
	"POST /v1/users/{name}/certificate": {admin, InSelf, false},
	"PUT /v1/users/{name}/role":         {admin, InAny, false},
	"GET /v1/user-tokens":               {anyone, InAny, false},
	"POST /v1/user-tokens":              {anyone, InAny, false},
	"DELETE /v1/user-tokens/{id}":       {anyone, InAny, false},
	"GET /v1/projects":                  {anyone, InAny, false},
	"POST /v1/projects":                 {admin, InCluster, false},
	"PUT /v1/projects/{name}":           {admin, InCluster, false},
	"DELETE /v1/projects/{name}":        {admin, InCluster, false},
}

// Rules returns the rules by route, as in "GET /v1/status".
func Rules() map[string]Rule { return maps.Clone(rules) }

// check returns why the asker of a request may not use the route. Errors: ErrDenied, ErrNotFound;
// ErrVersion for a host.
func (rule Rule) check(r *http.Request) error {
	ctx, name := r.Context(), r.PathValue("name")
	if _, host := asker.Host(ctx); host && !rule.Hosts {
		return fmt.Errorf("%s %q is not for other hosts: %w", r.Method, r.URL.Path, scstore.ErrVersion)
	}
	switch rule.In {
	case InPublic:
		return nil
	case InName:
		return asker.Need(ctx, rule.Role, name)
	case InNetwork:
		return asker.NeedNetwork(ctx, rule.Role, name)
	case InAny:
		return asker.NeedSomewhere(ctx, rule.Role)
	case InSelf:
		return asker.NeedUser(ctx, name)
	default:
		return asker.NeedCluster(ctx, rule.Role)
	}
}
