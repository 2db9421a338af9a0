// Package compute is Nova: servers with their tasks and consoles, flavors, key pairs and server groups. I1 to I3 are
// the invariants of package cloud.
package compute
