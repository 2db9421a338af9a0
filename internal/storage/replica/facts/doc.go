// Package facts keeps the facts of a host's volumes (core.Facts) on stable storage. A host that
// forgot them could write under a fence that another host has now, or use a position twice.
//
// Facts are written twice: first as a durable note in the store's log, beside the volume's table,
// then to a file. So the file is never newer than the note, unless the log is an older copy. After a
// clean stop the two are the same, and a start reads no file beside a whole note. After anything else
// it compares them:
//
//	note      file                     valid facts
//	-------------------------------------------------------------------------------------
//	whole     the same or older        the note; the file is written again
//	whole     missing, damaged or      the note; the same, and a damaged file gets another name
//	          another host's
//	whole     newer                    none: the log has lost its end, or is an older copy
//	damaged   the same or newer        the file: the damaged note was not newer
//	damaged   anything else            none
//	missing   whole                    none, if this host has the volume's table, or wrote it
//	missing   anything else            none, if this host has the volume's table
//
// Without valid facts the volume is in doubt: this host neither writes it nor removes any of its
// data. Other volumes are not affected.
//
// Both copies are one JSON object with a checksum as its last field: CRC-32C of everything before
// that field, as eight hexadecimal digits.
package facts
