// Package cluster has the commands for the members of a cluster and for its accounts: sites, hosts, recovery, logins, users,
// tokens and projects.
package cluster
