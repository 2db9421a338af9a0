package scstore

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// ClusterID identifies a cluster for its whole life. It is random, so that hosts of two
// clusters never communicate by mistake.
type ClusterID [16]byte

// String returns the id as 32 hexadecimal digits.
func (c ClusterID) String() string { return hex.EncodeToString(c[:]) }

// GroupID identifies a group: the hosts that keep one replicated state and agree on its
// commands. 0 is no group.
type GroupID uint64

// HandOffID identifies a planned hand-off of one or more volumes. It is random.
type HandOffID [16]byte

// String returns the id as 32 hexadecimal digits.
func (h HandOffID) String() string { return hex.EncodeToString(h[:]) }

// IsZero reports whether the id is zero, which identifies nothing.
func (h HandOffID) IsZero() bool { return h == HandOffID{} }

// SiteID is the name of a site.
type SiteID string

// StoreID identifies a local store for its whole life. It is random and seeds every
// checksum in the store, so that a block or header of another store, or one that a guest
// forged, never verifies here.
type StoreID [16]byte

// String returns the id as 32 hexadecimal digits.
func (s StoreID) String() string { return hex.EncodeToString(s[:]) }

// Disk returns the store's id in the replicated state.
func (s StoreID) Disk() DiskID { return DiskID(s.String()) }

// DiskID is a StoreID as text. A host's replicas and memberships belong to its disk id: a
// host with a new disk is a new host.
type DiskID string

// HostID is a DiskID where it stands for the host.
type HostID = DiskID

// Store returns the store's id. Errors: ErrInvalid, also for the zero id.
func (d DiskID) Store() (s StoreID, err error) {
	text := string(d)
	if len(text) == hex.EncodedLen(len(s)) && text == strings.ToLower(text) {
		_, err = hex.Decode(s[:], []byte(text))
	}
	if err != nil || s == (StoreID{}) {
		return StoreID{}, fmt.Errorf("disk id %.64q: want %d lower-case hexadecimal digits: %w", text, hex.EncodedLen(len(s)), ErrInvalid)
	}
	return s, nil
}
