// Package subject is the common base of the subjects of the replicated state (package meta): the
// interfaces by which they join it, the codec, results and their codes, levels and leases.
package subject
