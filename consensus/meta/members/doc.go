// Package members is the subject of the replicated state (package meta) that has the cluster's
// id, its sites, hosts, join tokens and authority, and the members of groups, in the namespace group.
package members
