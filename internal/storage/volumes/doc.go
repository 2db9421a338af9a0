// Package volumes carries out what people, guests and VMs ask of volumes, images and snapshots. It
// joins their names (internal/storage/catalog), their records (consensus/meta) and their data (internal/storage/replica).
// If a command is for a volume of another host, this host asks the owner by its API, as a user would.
//
// Start with New. The parts, from the bottom:
//
//	records, Names                 what a name means: a place
//	uses, sizes                    the volumes that are open here
//	Permitter, FormerModes         who may use a volume in a mount
//	Owners, locator                other hosts: the owner of a volume, and its copies
//	LocalUse, Users, FileUsers     who uses a volume: here, and at all hosts
//	Catalog, Creator, Remover, Snapshots, Content, Placements, Mover   the API's calls
//	Exports, FileVolumes, Disks    volumes for NBD, the mount and virtual machines
//	Platform, Binder, SavedMemory  the disks of other platforms' guests
//	Trash                          removed volumes that can be brought back
//	Groups, Census, Cleaner        all volumes: their groups, problems and remainders
//
// Invariants:
//
//	I1 A record is created before its name and removed after it. So a crash can leave a record
//	   without a name. The Cleaner removes it later.
//	I2 A volume is open once, even if several connections use it.
//
// Concurrency: all parts are safe for concurrent use. Lock order: slot.mu, uses.mu.
package volumes
