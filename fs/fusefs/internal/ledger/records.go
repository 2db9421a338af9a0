package ledger

import (
	"encoding/binary"
	"fmt"

	"scstore"
)

// Kind says what a record describes.
type Kind uint8

// The kinds, with what their Key.Number is.
const (
	Setup      Kind = iota + 1 // 0; how the mount was made
	Suspended                  // 0; it exists while no process reads requests, unless the last one has crashed
	Request                    // the id of a request that was read and not answered
	Node                       // the number of an inode that the kernel knows
	File                       // the handle of an open file
	Page                       // the handle of an open folder; Key.Part counts the pages of its listing
	Intent                     // the id of a request that must not take effect twice
	Fenced                     // the handle of an open file whose close(2) has to fail
	Generation                 // 0; the number of the start that has last served the mount
	Syncing                    // the handle of a file that is open for writing; who syncs its changes
	Resendable                 // like Request, if the kernel could send it again; release 0.5 has the kernel do that
	Receipt                    // like Intent; the id of its command in the log, which release 0.5 has not kept
)

// Key identifies a record.
type Key struct {
	Kind   Kind
	Number uint64
	Part   uint32
}

// Records is the content of a ledger.
type Records map[Key][]byte

const recordHeaderBytes = 17

func appendRecord(b []byte, key Key, value []byte) []byte {
	b = append(b, byte(key.Kind))
	b = binary.LittleEndian.AppendUint64(b, key.Number)
	b = binary.LittleEndian.AppendUint32(b, key.Part)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(value)))
	return append(b, value...)
}

// parse returns the content of a log, and the incomplete record at its end. The values share its memory.
func parse(log []byte) (records Records, rest []byte) {
	records = Records{}
	for len(log) >= recordHeaderBytes {
		key := Key{Kind(log[0]), binary.LittleEndian.Uint64(log[1:]), binary.LittleEndian.Uint32(log[9:])}
		end := recordHeaderBytes + int64(binary.LittleEndian.Uint32(log[13:]))
		if end > int64(len(log)) {
			break
		}
		if end == recordHeaderBytes {
			delete(records, key)
		} else {
			records[key] = log[recordHeaderBytes:end:end]
		}
		log = log[end:]
	}
	return records, log
}

// Structs returns the values of one kind that PutStruct has written, by their numbers. Errors: ErrCorrupt.
func Structs[T any](records Records, kind Kind) (map[uint64]T, error) {
	values := map[uint64]T{}
	for key, encoded := range records {
		if key.Kind != kind {
			continue
		}
		var value T
		if _, err := binary.Decode(encoded, binary.LittleEndian, &value); err != nil {
			return nil, fmt.Errorf("record %v in the ledger of the mount is too short: %w", key, scstore.ErrCorrupt)
		}
		values[key.Number] = value
	}
	return values, nil
}
