// Package api is the HTTP/JSON interface of one host: its types, the server, the client, and the stream format for
// the content of volumes. It is built on the Service interface, which internal/host implements, and knows nothing
// about how volumes are stored. docs/api.md describes it for users, and package client publishes the client.
//
// Each endpoint is declared once, in a file endpoints_*.go, as an op (endpoint.go). From that follow the server's
// handler (router.go), the client's request (calls.go), the role check and the entry in the audit log (Intercept), and
// openapi.json.
//
// The JSON types are version 1 of the interface: the paths begin with /v1, and the command line prints the same types
// for --json. Fields may be added, but never renamed or removed.
//
// Invariants:
//
//	I1 An import lives as long as its request. Other jobs outlive theirs. If the request ends before Commit has
//	   returned (an error, a lost client, a stop of the server), the import is aborted.
//	I2 Every sentinel error of package scstore crosses the interface unchanged: errors.Is
//	   holds on both sides.
//	I3 Close returns after the last handler has returned, so that the store below can be
//	   closed.
//
// On a unix socket, the mode of that file decides who may use the interface. With TLS, clients
// need the token ("Authorization: Bearer TOKEN") or the certificate of an account (authenticate.go), and the
// role of the endpoint's Rule.
package api
