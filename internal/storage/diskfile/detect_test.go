package diskfile

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"scstore"
)

// head returns a beginning with a magic at an offset.
func head(offset int, magic string) []byte {
	b := make([]byte, HeadBytes)
	copy(b[offset:], magic)
	return b
}

// bootRecord makes a boot record of a beginning.
func bootRecord(b []byte) []byte {
	b[510], b[511] = 0x55, 0xaa
	return b
}

func TestDetect_EverySignatureIsFoundAndNamed(t *testing.T) {
	for _, s := range signatures {
		magic := s.magic
		if s.kind.ID == codecBzip2 {
			magic += "91AY&SY"
		}
		k := Detect(head(s.offset, magic))
		if k != s.kind {
			t.Errorf("%q: got %+v, want %+v", s.magic, k, s.kind)
		}
		if k.Name == "" || k.Class == Foreign && k.Hint == "" || (k.Class == Format || k.Class == Packed) && k.ID == "" {
			t.Errorf("%q: %+v says too little", s.magic, k)
		}
		if short := Detect(head(s.offset, magic)[:s.offset+len(s.magic)-1]); short == s.kind && !strings.HasPrefix(s.magic, "Rar") {
			t.Errorf("%q: found without its last byte", s.magic)
		}
	}
}

func TestDetect_WhatDisksBeginWithIsRaw(t *testing.T) {
	iso := head(0, "")
	program := head(0, "MZ")
	binary.LittleEndian.PutUint32(program[60:], 128)
	copy(program[128:], "PE\x00\x00")
	for name, b := range map[string][]byte{
		"nothing":                  nil,
		"zeros":                    head(0, ""),
		"an ISO image":             iso,
		"a boot record":            bootRecord(head(0, "\xeb\x63\x90")),
		"GPT":                      bootRecord(head(512, "EFI PART")),
		"LVM":                      head(512, "LABELONE"),
		"ext4":                     head(1024+56, "\x53\xef"),
		"XFS":                      head(0, "XFSB"),
		"squashfs":                 head(0, "hsqs"),
		"FAT":                      bootRecord(head(0, "\xeb\x3c\x90mkfs.fat")),
		"a boot record as program": bootRecord(head(0, "MZ")),
		"a short magic before one": bootRecord(head(0, "\x1f\x9d")),
		"text":                     []byte("BZh is how bzip2 begins"),
	} {
		if k := Detect(b); k.Class != Raw {
			t.Errorf("%s: got %+v, want a raw disk", name, k)
		}
	}
	for name, b := range map[string][]byte{
		"a Windows program": program,
		"a web page":        []byte("\n<!DOCTYPE HTML><html>"),
		"an XML document":   []byte("\xef\xbb\xbf<?xml version='1.0'?>"),
	} {
		if k := Detect(b); k.Class != Foreign || k.Name != name {
			t.Errorf("%s: got %+v", name, k)
		}
	}
}

// footer returns a VHD footer.
func footer(kind uint32, currentBytes uint64) []byte {
	b := make([]byte, TailBytes)
	copy(b, "conectix")
	binary.BigEndian.PutUint64(b[48:], currentBytes)
	binary.BigEndian.PutUint32(b[60:], kind)
	sum := uint32(0)
	for _, x := range b {
		sum += uint32(x)
	}
	binary.BigEndian.PutUint32(b[64:], ^sum)
	return b
}

func TestTail(t *testing.T) {
	const disk = 1 << 20
	broken := footer(vhdFixed, disk)
	broken[100]++
	tests := map[string]struct {
		tail []byte
		size int64
		want int64 // 0 is refused
	}{
		"a disk":             {make([]byte, TailBytes), disk, disk},
		"less than a sector": {make([]byte, 100), 100, 100},
		"a fixed VHD":        {footer(vhdFixed, disk), disk + TailBytes, disk},
		"a cut fixed VHD":    {footer(vhdFixed, disk), disk, 0},
		"a dynamic VHD":      {footer(vhdDynamic, disk), disk + TailBytes, 0},
		"a broken footer":    {broken, disk + TailBytes, 0},
		"an Apple image":     {append([]byte("koly"), make([]byte, TailBytes-4)...), disk, 0},
	}
	for name, tt := range tests {
		got, err := Tail(tt.tail, tt.size)
		if tt.want == 0 && !errors.Is(err, scstore.ErrInvalid) || tt.want != 0 && (err != nil || got != tt.want) {
			t.Errorf("%s: got %d, %v; want %d", name, got, err, tt.want)
		}
	}
}

func FuzzDetect(f *testing.F) {
	for _, s := range signatures {
		f.Add(head(s.offset, s.magic)[:s.offset+len(s.magic)+16])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		k := Detect(b)
		if k.Name == "" || k.Class == Foreign && k.Hint == "" {
			t.Errorf("got %+v", k)
		}
		if n, err := Tail(b, int64(len(b))); err == nil && (n < 0 || n > int64(len(b))) {
			t.Errorf("Tail: %d of %d bytes", n, len(b))
		}
		Qcow2HasDataFile(b)
	})
}
