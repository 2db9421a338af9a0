// Package networks has the commands for the tenants' networks: ports, addresses, routes, firewall rules and flows.
package networks
