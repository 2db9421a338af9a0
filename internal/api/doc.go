// Package api is the HTTP/JSON interface of one host: the server, the typed client that the
// command line uses, and the stream format for the content of volumes. It is built on the
// Service interface, which internal/host implements, and knows nothing about how volumes
// are stored.
//
// The JSON types in types.go are version 1 of the interface: the paths begin with /v1, and
// the command line prints the same types for --json. Fields may be added, but never renamed
// or removed.
//
//	GET    /v1/status                       Status
//	GET    /v1/doctor                       lines of Line, the last one holds the Report
//	GET    /v1/nbd                          NBD
//	GET    /v1/volumes, /v1/images          List
//	POST   /v1/volumes                      CreateVolume -> Volume
//	GET    /v1/volumes/NAME, /v1/images/NAME            Volume
//	DELETE /v1/volumes/NAME?force=1&dry_run=1           Removal
//	POST   /v1/volumes/VOLUME@SNAPSHOT/snapshot         lines of Line, the last one holds the Volume
//	POST   /v1/volumes/VOLUME@SNAPSHOT/rollback?force=1&dry_run=1   lines of Line, the last one holds the Rollback
//	POST   /v1/volumes/NAME/resize          Resize -> Volume
//	GET    /v1/volumes/VOLUME@SNAPSHOT/diff?since=VOLUME@SNAPSHOT&offset=BYTES      Diff
//	GET    /v1/volumes/NAME/data            the bytes, as the stream of stream.go
//	GET    /v1/volumes/VOLUME@SNAPSHOT/data?since=VOLUME@SNAPSHOT                   only what may differ
//	PUT    /v1/images/NAME/data             import: the same stream as the request's body
//	POST   /v1/volumes/NAME/move            Move -> lines of Line, the last one holds the MoveReport
//	POST   /v1/volumes/NAME/promote         Promote -> PromoteReport
//	GET    /v1/volumes/NAME/placement       Placement, of a volume or an image
//	PUT    /v1/volumes/NAME/placement       Placement -> Placement
//	GET    /v1/cluster                      Cluster
//	DELETE /v1/sites/NAME                   Site, which must have no hosts
//	GET    /v1/tokens                       a list of JoinToken
//	POST   /v1/tokens                       NewToken -> Token
//	DELETE /v1/tokens/ID                    JoinToken
//	DELETE /v1/hosts/NAME?force=1&dry_run=1             HostRemoval
//	GET    /v1/jobs                         JobList, of all hosts
//	GET    /v1/jobs/ID?wait=DURATION        Job, when it has ended or after that time
//	POST   /v1/jobs/ID/cancel               Job
//	POST   /v1/evacuate                     Evacuate -> lines of Line, the last one holds the Evacuation
//	POST   /v1/login                        Login -> UserToken; more for accounts in accounts.go
//	GET    /metrics                         Prometheus text
//	GET    /debug/pprof/...                 profiles of the process (go tool pprof)
//
// A NAME is one path segment, with its slashes escaped as %2F. A snapshot, VOLUME@SNAPSHOT,
// can be used like a volume's name to read and to remove it. The id of a record can stand for
// its name, in paths and in requests (ids.go). An error is a JSON Error with the HTTP status
// from the table in code.go.
//
// A request with lines, a promote, an import and an export are jobs (package job). The first of the
// lines has the job's id. Or the client draws it, in the header Scstore-Job.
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
// need the token ("Authorization: Bearer TOKEN") or the certificate of an account (doors.go), and the
// role that rules.go lists for the route.
package api
