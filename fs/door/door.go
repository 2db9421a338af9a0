// Package door has the names under which release 0.2 published package blockdev.
//
// Deprecated: use package blockdev.
package door

import "scstore/fs/blockdev"

// Device is blockdev.Device.
type Device = blockdev.Device

// Gate is blockdev.Gate.
type Gate = blockdev.Gate
