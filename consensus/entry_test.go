package consensus

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files anew")

func testCommands() []meta.Command {
	return []meta.Command{
		{Op: meta.CreateVolume{ID: scstore.VolumeID{1}, SizeBytes: 1 << 30}},
		{ID: meta.CommandID{Client: meta.ClientID{2}}, Op: meta.OpenSession{}},
		{Op: meta.DeleteSnapshot{ID: scstore.VolumeID{1}, Name: strings.Repeat("s", 200)}},
	}
}

// golden compares b with a file of hexadecimal digits; name has its version.
func golden(t *testing.T, name string, b []byte) {
	t.Helper()
	path := filepath.Join("testdata", "golden", name+".hex")
	var text strings.Builder
	for line := range slices.Chunk(b, 32) {
		text.WriteString(hex.EncodeToString(line) + "\n")
	}
	if *rewrite {
		if err := os.WriteFile(path, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text.String() != string(want) {
		t.Errorf("%s differs; got\n%s", path, text.String())
	}
}

var (
	testCluster      = scstore.ClusterID{0: 0xc1, 15: 1}
	testFingerprints = []Fingerprint{{Index: 1230, Digest: 0x1122334455667788}, {Index: 1234, Digest: 0x99aabbccddeeff00}}
	testMember       = member{cluster: testCluster, disk: scstore.StoreID{0: 0xd1, 15: 2}}
)

func testEntry() entry {
	return entry{group: 7, origin: origin{0: 0x0a}, sequence: 99, commands: testCommands()}
}

func testState() *meta.State {
	s := meta.NewGroup(7)
	for _, c := range testCommands() {
		s.Apply(c)
	}
	return s
}

func TestGolden_Cluster(t *testing.T) {
	golden(t, "v1/entry", testEntry().encode(testCluster))
	golden(t, "v1/group_snapshot", groupSnapshot(testCluster, 7, testFingerprints, testState()))
	golden(t, "v1/member", testMember.encode())
}

func TestParseEntry_ReadsWhatWasWritten(t *testing.T) {
	want := testEntry()
	got, err := parseEntry(want.encode(testCluster), testCluster)
	if err != nil {
		t.Fatal(err)
	}
	if got.group != want.group || got.origin != want.origin || got.sequence != want.sequence || !slices.Equal(got.commands, want.commands) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestParseEntry_TellsNewerFromDamaged(t *testing.T) {
	if _, err := parseEntry(NewerEntry(testCluster, 7, testCommands()[0]), testCluster); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("newer: got %v, want ErrVersion", err)
	}
	good := testEntry().encode(testCluster)
	if _, err := parseEntry(good, scstore.ClusterID{9}); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("another cluster's: got %v, want ErrCorrupt", err)
	}
	for i := range good {
		b := slices.Clone(good)
		b[i] ^= 1
		if _, err := parseEntry(b, testCluster); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("bit of byte %d flipped: got %v, want ErrCorrupt", i, err)
		}
		if _, err := parseEntry(good[:i], testCluster); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("cut at %d: got %v, want ErrCorrupt", i, err)
		}
	}
}

func FuzzParseEntry(f *testing.F) {
	f.Add(testEntry().encode(testCluster))
	f.Add(NewerEntry(testCluster, 7, testCommands()[0]))
	f.Fuzz(func(t *testing.T, b []byte) {
		sealed := slices.Clone(b)
		if len(b) >= entryHeaderBytes {
			binary.BigEndian.PutUint32(sealed[40:], entryChecksum(b, testCluster))
		}
		for _, b := range [][]byte{b, sealed} { // once from outside, once as a member could send it
			e, err := parseEntry(b, testCluster)
			if err == nil && !bytes.Equal(e.encode(testCluster), b) {
				t.Fatal("another encoding")
			}
		}
	})
}

func FuzzParseGroupSnapshot(f *testing.F) {
	f.Add(groupSnapshot(testCluster, 7, testFingerprints, testState()))
	f.Add(groupSnapshot(testCluster, 1, nil, meta.NewGroup(7)))
	f.Fuzz(func(t *testing.T, b []byte) {
		sealed := slices.Clone(b)
		if len(b) >= groupSnapshotHeaderBytes {
			seed := testCluster
			count := min(binary.BigEndian.Uint64(b[16:]), uint64(len(b)-groupSnapshotHeaderBytes)/fingerprintBytes)
			binary.BigEndian.PutUint64(sealed[16:], count)
			binary.BigEndian.PutUint64(sealed[24:], uint64(len(b)-groupSnapshotHeaderBytes)-count*fingerprintBytes)
			binary.BigEndian.PutUint32(sealed[32:], checksum(seed, sealed[groupSnapshotHeaderBytes:]))
			binary.BigEndian.PutUint32(sealed[36:], checksum(seed, sealed[:36]))
		}
		for _, b := range [][]byte{b, sealed} {
			id, fingerprints, s, err := parseGroupSnapshot(b, testCluster)
			if err != nil {
				continue
			}
			again := groupSnapshot(testCluster, id, fingerprints, s)
			if !bytes.Equal(again, b) {
				t.Fatal("another encoding")
			}
			if _, _, _, err := parseGroupSnapshot(again, testCluster); err != nil {
				t.Fatalf("what was written again: %v", err)
			}
		}
	})
}

func FuzzParseMember(f *testing.F) {
	f.Add(testMember.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := parseMember(b)
		if err == nil && !bytes.Equal(m.encode(), b) {
			t.Fatal("another encoding")
		}
	})
}
