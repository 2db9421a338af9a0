// Package audit is the audit log of a cluster: who changed what, when and where. It is made for people.
//
// An event is an entry of its own in the log of the namespace (meta.Note). So every host has the same
// events in the same order with the same numbers, and keeps them when another one is lost. The alternative
// was to derive events from the commands that change the state. These have ids instead of names, several of
// them make one change, they are in several logs without a common order, and the log does not know who asked.
//
// What is an event: each change that somebody asked for through the API (recorder), and what hosts notice by
// themselves: a VM fails, a host is not reachable, a disk fills. Files and folders that are made, renamed
// or removed through a mount are none: there are thousands a second, and nobody reads them.
//
// An event passes these steps. None of them waits for a disk, and nobody waits for them:
//
//	Tell    adds it to the file "pending" before the change is answered, so that kill -9 does not lose it
//	send    proposes all pending events in one command; without a majority they wait
//	follow  appends what this host has applied to the segments, and wakes the readers
//	Events  reads the segments, each reader at its own pace, with no buffer but a line
//
// The number of an event is that of its command, times 100, plus its place in it. A command may be applied
// twice, if its outcome was unknown. So a host numbers its own events, too (seq), and all hosts ignore those
// that they have. A start applies the end of the log again, which completes the segments.
//
// A segment has the events of a day, or SegmentEvents of them, one a line: CRC-32C of the rest as 8 hexadecimal
// digits, a space, JSON. Its name begins with the number of the event before it. The oldest segments are
// deleted. So a reader that continues after an event learns whether something is missing since: it gets an
// event of the kind gap. So do all readers where this host got the state from another host instead of the log,
// where a segment is damaged, and where events were lost because a disk was full or there was no majority.
//
// Limits: a power loss can take the events of the last seconds that the log does not have any more. Changes
// that were asked for at a host of release 0.1 are not recorded.
//
// Concurrency: everything is safe for concurrent use. Serve runs the steps send and follow. Lock order: none
// of the locks is held with another one.
package audit
