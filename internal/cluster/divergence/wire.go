package divergence

import (
	"encoding/binary"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// A request of quicnet.KindPast or KindEntries is 8 bytes of group and 16 bytes for each moment: 8 of index and 8 of digest. The
// answer is one byte, a consensus.Verdict; for KindEntries, 16 bytes with the answering host's moment at the newest entry follow.
const (
	headBytes   = 8
	momentBytes = 16
)

// encodeRequest encodes a request of KindPast or KindEntries.
func encodeRequest(g meta.GroupID, moments []consensus.Moment) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(g))
	for _, m := range moments {
		b = appendMoment(b, m)
	}
	return b
}

func appendMoment(b []byte, m consensus.Moment) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, m.Index), m.Digest)
}

func parseMoment(b []byte) consensus.Moment {
	return consensus.Moment{Index: binary.BigEndian.Uint64(b), Digest: binary.BigEndian.Uint64(b[8:])}
}

// parseRequest parses a request of KindPast or KindEntries. Errors: ErrInvalid.
func parseRequest(b []byte) (meta.GroupID, []consensus.Moment, error) {
	rest := len(b) - headBytes
	if rest < momentBytes || rest%momentBytes != 0 || rest/momentBytes > consensus.MaxAsked {
		return 0, nil, fmt.Errorf("request of %d bytes: %w", len(b), scstore.ErrInvalid)
	}
	g := meta.GroupID(binary.BigEndian.Uint64(b))
	var moments []consensus.Moment
	for at := range slices.Chunk(b[headBytes:], momentBytes) {
		m := parseMoment(at)
		if n := len(moments); m.Index == 0 || n > 0 && m.Index >= moments[n-1].Index {
			return 0, nil, fmt.Errorf("moments do not fall: %w", scstore.ErrInvalid)
		}
		moments = append(moments, m)
	}
	return g, moments, nil
}
