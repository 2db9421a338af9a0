package divergence

import (
	"encoding/binary"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// A request of quicnet.KindPast or KindEntries is 8 bytes of group and 16 bytes for each fingerprint: 8 of index and 8 of digest. The
// answer is one byte, a consensus.Verdict; for KindEntries, 16 bytes with the answering host's fingerprint at the newest entry follow.
const (
	headBytes        = 8
	fingerprintBytes = 16
)

// encodeRequest encodes a request of KindPast or KindEntries.
func encodeRequest(g meta.GroupID, fingerprints []consensus.Fingerprint) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(g))
	for _, m := range fingerprints {
		b = appendFingerprint(b, m)
	}
	return b
}

func appendFingerprint(b []byte, m consensus.Fingerprint) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, m.Index), m.Digest)
}

func parseFingerprint(b []byte) consensus.Fingerprint {
	return consensus.Fingerprint{Index: binary.BigEndian.Uint64(b), Digest: binary.BigEndian.Uint64(b[8:])}
}

// parseRequest parses a request of KindPast or KindEntries. Errors: ErrInvalid.
func parseRequest(b []byte) (meta.GroupID, []consensus.Fingerprint, error) {
	rest := len(b) - headBytes
	if rest < fingerprintBytes || rest%fingerprintBytes != 0 || rest/fingerprintBytes > consensus.MaxAsked {
		return 0, nil, fmt.Errorf("request of %d bytes: %w", len(b), scstore.ErrInvalid)
	}
	g := meta.GroupID(binary.BigEndian.Uint64(b))
	var fingerprints []consensus.Fingerprint
	for at := range slices.Chunk(b[headBytes:], fingerprintBytes) {
		m := parseFingerprint(at)
		if n := len(fingerprints); m.Index == 0 || n > 0 && m.Index >= fingerprints[n-1].Index {
			return 0, nil, fmt.Errorf("fingerprints do not fall: %w", scstore.ErrInvalid)
		}
		fingerprints = append(fingerprints, m)
	}
	return g, fingerprints, nil
}
