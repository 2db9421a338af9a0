package volume_test

import (
	"bytes"
	"slices"
	"testing"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk/crashdisk"
)

func TestWriteAt_ZerosBecomeHolesAndHideTheBase(t *testing.T) {
	const blocks, b = 64, scstore.BlockSize
	s := openStore(t, crashdisk.New(crashdisk.Options{Seed: 1}), t.TempDir())
	defer s.Close()
	base, err := s.Create(block.CreateOptions{ID: id(1), SizeBytes: blocks * b})
	if err != nil {
		t.Fatal(err)
	}
	want := bytes.Repeat([]byte{7}, blocks*b)
	if err := base.WriteBlocks(0, want); err != nil || base.Freeze() != nil {
		t.Fatal(err)
	}
	tab, err := s.Create(block.CreateOptions{ID: id(2), SizeBytes: blocks * b, Base: id(1)})
	if err != nil {
		t.Fatal(err)
	}
	v := openVolume(t, tab, 1, scstore.Position{}, base)
	clear(want[2*b : 4*b])       // too short for a hole between data
	clear(want[10*b+1 : 40*b+9]) // 29 whole blocks
	clear(want[63*b:])
	for _, part := range [][2]int{{0, 60 * b}, {63 * b, 64 * b}} {
		if err := v.WriteAt(want[part[0]:part[1]], int64(part[0])); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]byte, len(want))
	holes, err := v.ReadAt(got, 0, nil)
	wantHoles := []scstore.Range{{Offset: 11 * b, Length: 29 * b, State: scstore.RangeHole}, {Offset: 63 * b, Length: b, State: scstore.RangeHole}}
	if err != nil || !bytes.Equal(got, want) || !slices.Equal(holes, wantHoles) {
		t.Errorf("holes %+v, want %+v; the content is right: %t; %v", holes, wantHoles, bytes.Equal(got, want), err)
	}
}
