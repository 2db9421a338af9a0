// Package policies has the commands that say how volumes and VMs are kept: placements, restore points, backups and limits.
package policies
