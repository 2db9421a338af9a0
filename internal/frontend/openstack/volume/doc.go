// Package volume is Cinder: volumes, snapshots and volume types. I1 to I3 are the invariants of package cloud.
package volume
