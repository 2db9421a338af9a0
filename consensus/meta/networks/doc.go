// Package networks is the subject of the replicated state (package meta) that has the tenants'
// networks, their ports and the exposed ports, in the namespace group.
package networks
