// Package cloud has what the OpenStack APIs share: routes, tokens, requests, errors, lists, microversions, jobs, and
// tables of records in the log.
//
// The cluster's records say what exists and how it is. The records of these APIs only add what scstore has no word for:
// a shown name, a flavor, a task. An object without one is shown all the same, under an id that follows from its own.
//
// Invariants:
//
//	I1 A request sees an object only through Call.Sees, and its changes pass the guard with the rights of the
//	   token's project. Call.Elevated is the exception: each use follows a check of the API's own.
//	I2 A field or an action that has no effect here is refused. Only empty values are ignored.
//	I3 Work that outlasts its request is a job of the host, and the job begins before a record names it. A task lasts
//	   as long as its job runs, whatever the record says.
package cloud
