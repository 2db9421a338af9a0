// Package vms has the commands for virtual machines, for their scheduler and for its simulation.
package vms
