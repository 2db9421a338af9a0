// Package testkit has the helpers that keep tests independent of the machine: of its speed, its free space and
// chance. Only tests import it.
package testkit
