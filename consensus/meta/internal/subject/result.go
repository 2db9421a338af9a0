package subject

import (
	"fmt"
	"slices"
	"syscall"

	"scstore"
)

// Code says how a command ended. Codes are stored and sent: never renumber within a
// version of the formats.
type Code uint8

// The codes.
const (
	CodeOK             Code = 1
	CodeInvalid        Code = 2  // the command itself is malformed
	CodeNoName         Code = 3  // the name names nothing
	CodeNoVolume       Code = 4  // the id names nothing, or something removed
	CodeNameTaken      Code = 5  // the name is in use
	CodeIsFolder       Code = 6  // it is a folder
	CodeNotFolder      Code = 7  // it is no folder
	CodeIDTaken        Code = 8  // the id is in use, or was and is not forgotten yet
	CodeBadBase        Code = 9  // the base is not a live image at that position, or is larger
	CodeInUse          Code = 10 // other records are based on it
	CodeImage          Code = 11 // images do not change
	CodeFenced         Code = 12 // a higher fence was granted
	CodeNotGranted     Code = 13 // the fence was never granted
	CodeBadParent      Code = 14 // the parent is not the head, or the epoch does not follow it
	CodeShrink         Code = 15 // volumes only grow
	CodeSessionExpired Code = 16 // the session is gone, or the sequence number too old to tell
	CodeLimit          Code = 17 // the state is full
	CodeNotRemoved     Code = 18 // only a removed record can be forgotten

	CodeWrongGroup      Code = 19 // the command belongs to another kind of group
	CodeNoFolder        Code = 20 // the folder is gone
	CodeHeld            Code = 21 // another disk holds the right to write
	CodeMoving          Code = 22 // a move is under way
	CodeHandedOff       Code = 23 // the hand-off was committed first
	CodeCancelled       Code = 24 // the hand-off was cancelled first
	CodeDropped         Code = 25 // the hand-off was given up first
	CodeNoIntent        Code = 26 // no such hand-off is intended, nor remembered
	CodeBadMove         Code = 27 // it does not fit the intent
	CodeRevoked         Code = 28 // the right to write was revoked
	CodeNotRevoked      Code = 29 // nobody revoked it
	CodeNoFork          Code = 30 // nobody waits for this report
	CodeNoDisk          Code = 31 // the disk was not admitted
	CodeDiskRemoved     Code = 32 // the disk was removed
	CodeStale           Code = 33 // a later report was applied
	CodeUnknownPosition Code = 34 // not in the history that is kept
	CodeLeftOut         Code = 35 // a promote left the position out
	CodeNotKept         Code = 36 // nothing keeps the position alive
	CodeLastCopy        Code = 37 // too few complete copies would remain
	CodeHolder          Code = 38 // the disk writes the volume
	CodeIncomplete      Code = 39 // no complete copy there
	CodeNotPlaced       Code = 40 // the placement does not ask for it
	CodeNoSnapshot      Code = 41 // no such snapshot
	CodeSnapshotTaken   Code = 42 // the snapshot's name is in use
	CodeNoToken         Code = 43 // the token is not one of this cluster, or has expired
	CodeTokenUsed       Code = 44 // another host used it
	CodeStaleBoot       Code = 45 // a later start of this disk is registered
	CodeNoSite          Code = 46 // no such site
	CodeSiteInUse       Code = 47 // the site has hosts
	CodeNoHost          Code = 48 // no such host
	CodeHostTaken       Code = 49 // the host's name or disk is in use
	CodeOtherCluster    Code = 50 // another cluster, or a later incarnation
	CodeRenewed         Code = 51 // the holder's session was renewed
	CodeNotAuto         Code = 52 // only a person may take the volume over

	CodeFrozen    Code = 53 // the volume is on its way to another group
	CodeForwarded Code = 54 // it went to another group; Number says which
	CodeStays     Code = 55 // it can't change its group as it is

	CodeManySnapshots Code = 56 // the volume has MaxSnapshots

	CodeNotEmpty   Code = 57 // the folder has names
	CodeLoop       Code = 58 // the folder would lie in itself
	CodeFolderLink Code = 59 // a folder has one name
	CodeNoInode    Code = 60 // the inode is gone
	CodeNoXattr    Code = 61 // no such extended attribute
	CodeXattrTaken Code = 62 // the extended attribute is there

	CodeNoNetwork     Code = 63 // no such network
	CodeHasPorts      Code = 64 // the network has ports
	CodeSubnetTaken   Code = 65 // another network has a part of the subnet
	CodeSubnetFull    Code = 66 // no address is free
	CodeNoPort        Code = 67 // no such port
	CodePortElsewhere Code = 68 // the port is at another host
	CodePortAddr      Code = 69 // the port has another address
	CodeAddrTaken     Code = 70 // another port has the address
	CodeNotInSubnet   Code = 71 // no port can have the address

	CodeExposed     Code = 72 // the port is exposed; Number is where
	CodeListenTaken Code = 73 // another port is exposed there
	CodeNotExposed  Code = 74 // nothing is exposed there

	CodeNoVM       Code = 75 // no such virtual machine
	CodeVMRuns     Code = 76 // the virtual machine runs
	CodeVMDisk     Code = 77 // the volume is a disk of a virtual machine
	CodeVMApart    Code = 78 // the disks of a virtual machine have several owners
	CodeVMTogether Code = 79 // the disks of a virtual machine move together

	CodeNoRule      Code = 80 // no such rule
	CodeNoGroup     Code = 81 // no such group of rules
	CodeUnfiltered  Code = 82 // the kernel carries the network's frames
	CodeNoGateway   Code = 83 // the network does not lead to the outside
	CodeNoPublic    Code = 84 // no such public address
	CodePublicTaken Code = 85 // another host has the public address
	CodePublicUsed  Code = 86 // a public address is attached
	CodeVoter       Code = 87
	CodeRestricted  Code = 88 // a higher role has set the restriction

	LastCode = CodeRestricted
)

// errnoError is a sentinel that POSIX has a number of its own for: a mount answers with
// that.
type errnoError struct {
	error
	errno syscall.Errno
}

// WithErrno returns a sentinel with the number that a mount answers with.
func WithErrno(sentinel error, errno syscall.Errno) error { return errnoError{sentinel, errno} }

// Unwrap returns the sentinel and the number.
func (e errnoError) Unwrap() []error { return []error{e.error, e.errno} }

// codes maps each code to its text, its sentinel and, where a person can act, a
// hint; index 0 has none.
var codes = [...]struct {
	text     string
	sentinel error
	hint     string
}{
	CodeOK:              {text: "done"},
	CodeInvalid:         {"malformed command", scstore.ErrInvalid, ""},
	CodeNoName:          {"no such name", errnoError{scstore.ErrNotFound, syscall.ENOENT}, ""},
	CodeNoVolume:        {"no such volume", scstore.ErrNotFound, ""},
	CodeNameTaken:       {"name in use", errnoError{scstore.ErrExists, syscall.EEXIST}, ""},
	CodeIsFolder:        {"it is a folder", errnoError{scstore.ErrInvalid, syscall.EISDIR}, ""},
	CodeNotFolder:       {"it is not a folder", errnoError{scstore.ErrInvalid, syscall.ENOTDIR}, ""},
	CodeIDTaken:         {"id in use", scstore.ErrExists, ""},
	CodeBadBase:         {"base is not an image or snapshot at that position, or is larger than the volume", scstore.ErrInvalid, ""},
	CodeInUse:           {"other volumes are based on it", scstore.ErrBusy, ""},
	CodeImage:           {"images do not change", scstore.ErrReadOnly, ""},
	CodeFenced:          {"another writer took over", scstore.ErrFenced, ""},
	CodeNotGranted:      {"fence was never granted", scstore.ErrInvalid, ""},
	CodeBadParent:       {"epoch does not follow the head", scstore.ErrInvalid, ""},
	CodeShrink:          {"volumes only grow", scstore.ErrInvalid, ""},
	CodeSessionExpired:  {"session expired, or command too old", scstore.ErrIndeterminate, ""},
	CodeManySnapshots:   {fmt.Sprintf("a volume has at most %d snapshots", MaxSnapshots), scstore.ErrNoSpace, "remove a snapshot that is no longer needed"},
	CodeLimit:           {"a limit of the metadata is reached", scstore.ErrNoSpace, ""},
	CodeNotRemoved:      {"not removed", scstore.ErrInvalid, ""},
	CodeWrongGroup:      {"belongs to another group", scstore.ErrInvalid, ""},
	CodeNoFolder:        {"the folder is gone", errnoError{scstore.ErrNotFound, syscall.ENOENT}, ""},
	CodeHeld:            {"another host owns the volume", scstore.ErrBusy, "move the volume here with scstore volume move, or promote it if that host is lost"},
	CodeMoving:          {"a move is under way", scstore.ErrBusy, "wait until the move ends, or cancel it"},
	CodeHandedOff:       {"the hand-off was committed first", scstore.ErrFenced, ""},
	CodeCancelled:       {"the hand-off was cancelled", scstore.ErrInvalid, "start the move again"},
	CodeDropped:         {"the hand-off was withdrawn", scstore.ErrInvalid, "start the move again"},
	CodeNoIntent:        {"no such hand-off", scstore.ErrNotFound, ""},
	CodeBadMove:         {"does not fit the move that was announced", scstore.ErrInvalid, ""},
	CodeRevoked:         {"the right to write was revoked", scstore.ErrFenced, "complete the failover with scstore volume promote"},
	CodeNotRevoked:      {"the right to write was not revoked", scstore.ErrInvalid, ""},
	CodeNoFork:          {"no branch of that fence is expected", scstore.ErrNotFound, ""},
	CodeNoDisk:          {"the disk is not part of the group", scstore.ErrNotFound, ""},
	CodeDiskRemoved:     {"the disk was removed from the cluster", scstore.ErrFenced, "join again with an empty data directory"},
	CodeStale:           {"a later report was applied", scstore.ErrBusy, ""},
	CodeUnknownPosition: {"the position is unknown", scstore.ErrNotFound, ""},
	CodeLeftOut:         {"a promote removed that position from the history", scstore.ErrFenced, ""},
	CodeNotKept:         {"nothing keeps that position alive", scstore.ErrInvalid, ""},
	CodeLastCopy:        {"too few complete copies would remain", scstore.ErrBusy, "wait until other sites have it, or change the placement"},
	CodeHolder:          {"the host owns the volume", scstore.ErrBusy, "move the volume to another host first"},
	CodeIncomplete:      {"no complete copy there yet", scstore.ErrBusy, ""},
	CodeNotPlaced:       {"the placement does not include that site", scstore.ErrInvalid, "add the site with scstore placement set"},
	CodeNoSnapshot:      {"no such snapshot", scstore.ErrNotFound, ""},
	CodeSnapshotTaken:   {"snapshot name in use", scstore.ErrExists, ""},
	CodeNoToken:         {"the token has expired, or is not one of this cluster", scstore.ErrInvalid, "create a new token with scstore host token"},
	CodeTokenUsed:       {"the token was used by another host", scstore.ErrInvalid, "create a new token with scstore host token"},
	CodeStaleBoot:       {"a later start of this disk is registered", scstore.ErrFenced, copiedHint},
	CodeNoSite:          {"no such site", scstore.ErrNotFound, ""},
	CodeSiteInUse:       {"the site has hosts", scstore.ErrBusy, "remove the site's hosts first with scstore host remove"},
	CodeNoHost:          {"no such host", scstore.ErrNotFound, ""},
	CodeHostTaken:       {"the host's name or disk is in use", scstore.ErrExists, ""},
	CodeOtherCluster:    {"another cluster, or a later incarnation of it", scstore.ErrInvalid, ""},
	CodeRenewed:         {"the holder renewed its session", scstore.ErrBusy, ""},
	CodeNotAuto:         {"the placement has manual failover", scstore.ErrInvalid, "promote the volume with scstore volume promote"},
	CodeFrozen:          {"the volume is on its way to another group", scstore.ErrBusy, ""},
	CodeForwarded:       {"the volume is in another group", scstore.ErrNotFound, ""},
	CodeStays:           {"a volume with branches, unreported owners or very many snapshots can't change its group", scstore.ErrInvalid, "remove the branches, or the old owner's host, first"},
	CodeNotEmpty:        {"the folder is not empty", errnoError{scstore.ErrBusy, syscall.ENOTEMPTY}, "remove the folder's contents first"},
	CodeLoop:            {"a folder cannot be moved into itself", errnoError{scstore.ErrInvalid, syscall.EINVAL}, ""},
	CodeFolderLink:      {"a folder has one name only", errnoError{scstore.ErrInvalid, syscall.EPERM}, ""},
	CodeNoInode:         {"the file is gone", errnoError{scstore.ErrNotFound, syscall.ESTALE}, ""},
	CodeNoXattr:         {"no such extended attribute", errnoError{scstore.ErrNotFound, syscall.ENODATA}, ""},
	CodeXattrTaken:      {"the extended attribute is there already", errnoError{scstore.ErrExists, syscall.EEXIST}, ""},
	CodeNoNetwork:       {"no such network", scstore.ErrNotFound, "list the networks with scstore net ls"},
	CodeHasPorts:        {"the network has ports", scstore.ErrBusy, "remove the ports first with scstore net detach"},
	CodeSubnetTaken:     {"the subnet overlaps that of another network", scstore.ErrExists, "choose another subnet; scstore net ls shows the subnets in use"},
	CodeSubnetFull:      {"the subnet has no free address", scstore.ErrNoSpace, "remove ports that are no longer needed, or use a larger subnet"},
	CodeNoPort:          {"no such port", scstore.ErrNotFound, "list the ports with scstore net info"},
	CodePortElsewhere:   {"the port is at another host", scstore.ErrExists, "use another name, or move the port here with scstore net attach --move"},
	CodePortAddr:        {"the port has another address", scstore.ErrExists, "to change a port's address, detach the port and attach it again"},
	CodeAddrTaken:       {"another port has the address", scstore.ErrExists, ""},
	CodeExposed:         {"the port is exposed", scstore.ErrBusy, "stop exposing the port first with scstore net unexpose"},
	CodeListenTaken:     {"the TCP port already forwards to another port", scstore.ErrExists, "choose another TCP port; scstore net ls shows the ones in use"},
	CodeNotExposed:      {"nothing is exposed on that TCP port", scstore.ErrNotFound, "list the exposed ports with scstore net ls"},
	CodeNotInSubnet:     {"the address is outside of the subnet, or reserved in it", scstore.ErrInvalid, ""},
	CodeNoVM:            {"no such virtual machine", scstore.ErrNotFound, "list the VMs with scstore vm ls"},
	CodeVMRuns:          {"its virtual machine is running", scstore.ErrBusy, "move the VM with scstore vm migrate, or stop it first"},
	CodeVMDisk:          {"it is a disk of a virtual machine", scstore.ErrBusy, "find the VM with scstore vm ls; to remove it, use scstore vm rm"},
	CodeVMApart:         {"the disks are owned by several hosts", scstore.ErrInvalid, "move the disks to one host with scstore volume move"},
	CodeVMTogether:      {"its virtual machine has other disks, which move with it", scstore.ErrInvalid, "move the VM and all its disks with scstore vm migrate"},
	CodeRestricted:      {"a higher role has set this restriction", scstore.ErrDenied, "ask an admin to change it"},
	CodeNoRule:          {"no such rule", scstore.ErrNotFound, "list the rules with scstore net rule ls"},
	CodeNoGroup:         {"no such group of rules", scstore.ErrNotFound, "create the group by adding its first rule: scstore net rule add --group GROUP --in tcp/22"},
	CodeUnfiltered:      {"the network uses the kernel overlay, which bypasses the firewall", scstore.ErrInvalid, "use a network without the kernel overlay: scstore net create NAME --subnet CIDR"},
	CodeNoGateway:       {"the network has no gateway", scstore.ErrInvalid, "add a gateway with scstore net set NETWORK --gateway"},
	CodeNoPublic:        {"no such public address", scstore.ErrNotFound, "list the public addresses with scstore net address ls"},
	CodePublicTaken:     {"another host has the address", scstore.ErrExists, "remove the address from that host first with scstore net address rm"},
	CodePublicUsed:      {"a public address is attached", scstore.ErrBusy, "detach the address first with scstore net address detach"},
	CodeVoter:           {"the host votes for its site", scstore.ErrBusy, "a spot host cannot vote: remove this host from the cluster, and join it again as a spot host"},
}

// String returns the code's text.
func (c Code) String() string {
	if !c.valid() {
		return fmt.Sprintf("code %d", uint8(c))
	}
	return codes[c].text
}

func (c Code) valid() bool { return c >= CodeOK && c <= LastCode }

// Result is a command's outcome, the same for every member and every retry. Fields
// that a command does not speak of are zero.
type Result struct {
	Code     Code
	Outcome  Outcome          // of hand-offs: what was decided, 0 if nothing yet
	ID       scstore.VolumeID // the record that the command touched
	Fence    scstore.Fence    // of that record; OpenFence: the fence granted
	Position scstore.Position // OpenFence, CommitEpoch: the head
	Number   uint64           // a count or number that the command speaks of
	Each     []Result         // Batch, Ack: one for each part, in order
}

// Equal reports whether two results say the same.
func (r Result) Equal(q Result) bool {
	return r.Code == q.Code && r.Outcome == q.Outcome && r.ID == q.ID && r.Fence == q.Fence &&
		r.Position == q.Position && r.Number == q.Number && slices.EqualFunc(r.Each, q.Each, Result.Equal)
}

// Err returns nil for CodeOK, otherwise an error that wraps the code's sentinel,
// with a hint where a person can act. Who proposes the command adds what was asked.
// What became of the parts of a Batch is in Each alone.
func (r Result) Err() error {
	switch {
	case r.Code == CodeOK:
		return nil
	case !r.Code.valid():
		return fmt.Errorf("%s: %w", r.Code, scstore.ErrVersion)
	}
	row := codes[r.Code]
	err := fmt.Errorf("%s: %w", row.text, row.sentinel)
	if row.hint != "" {
		return scstore.Hint(err, "%s", row.hint)
	}
	return err
}

// Outcome is how a hand-off was decided. The first of HandOff, Cancel and DropIntent (or
// Expire) in the log decides, once.
type Outcome uint8

// The outcomes; stored, never renumber.
const (
	OutcomeHandedOff Outcome = 1 // the target has the right to write
	OutcomeCancelled Outcome = 2 // the source has it under a new fence
	OutcomeDropped   Outcome = 3 // nothing changed: the source has it as before
)

// String returns the outcome's name.
func (o Outcome) String() string {
	switch o {
	case OutcomeHandedOff:
		return "handed off"
	case OutcomeCancelled:
		return "cancelled"
	case OutcomeDropped:
		return "dropped"
	}
	return fmt.Sprintf("outcome %d", uint8(o))
}

const copiedHint = "this machine was copied, or restored from an older copy: join again with an empty data directory"
