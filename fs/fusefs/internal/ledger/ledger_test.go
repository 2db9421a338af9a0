package ledger

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"scstore"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func empty(t *testing.T) (*Ledger, *os.File) {
	file, err := NewFile()
	check(t, err)
	t.Cleanup(func() { check(t, file.Close()) })
	l, _, err := Open(file)
	check(t, err)
	return l, file
}

func TestLedger_KeepsWhatWasPutThroughCrashesInBoundedMemory(t *testing.T) {
	random, want := rand.New(rand.NewPCG(1, 2)), Records{}
	l, file := empty(t)
	for step := range 20_000 {
		key := Key{Kind(random.IntN(3)), random.Uint64N(20), random.Uint32N(2)}
		value := bytes.Repeat([]byte{byte(step)}, max(0, random.IntN(3000)-1000))
		if random.IntN(300) > 0 {
			check(t, l.Put(key, value))
			if want[key] = value; len(value) == 0 {
				delete(want, key)
			}
			continue
		}
		torn := appendRecord(nil, key, value)
		_, err := file.WriteAt(torn[:random.IntN(len(torn))], l.end)
		check(t, err)
		var got Records
		if l, got, err = Open(file); err != nil || !maps.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("step %d: %d records, want %d, or other values: %v", step, len(got), len(want), err)
		}
	}
	var stat syscall.Stat_t
	check(t, syscall.Fstat(int(file.Fd()), &stat))
	if stat.Blocks*512 > stat.Size/2 {
		t.Errorf("%d bytes are stored of the %d that were written", stat.Blocks*512, stat.Size)
	}
}

func TestLedger_OnlyTheFlagChangesAfterClose(t *testing.T) {
	l, file := empty(t)
	check(t, l.PutStruct(Key{Kind: Node, Number: 7}, uint32(5)))
	l.Close()
	l.Delete(Key{Kind: Node, Number: 7})
	check(t, SetTainted(file, true))
	_, records, err := Open(file)
	check(t, err)
	if got, err := Structs[uint32](records, Node); err != nil || got[7] != 5 {
		t.Errorf("the records are %v, %v", got, err)
	}
	if tainted, err := Tainted(file); err != nil || !tainted {
		t.Errorf("the flag is %v, %v", tainted, err)
	}
}

func TestOpen_RefusesAnotherVersion(t *testing.T) {
	_, file := empty(t)
	_, err := file.WriteAt([]byte("scsmnt9"), 0)
	check(t, err)
	if _, _, err := Open(file); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("got %v, want ErrVersion", err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(appendRecord(nil, Key{Page, 1, 2}, []byte("value")))
	f.Fuzz(func(t *testing.T, log []byte) {
		records, rest := parse(log)
		if again, none := parse(log[:len(log)-len(rest)]); len(none) > 0 || !maps.EqualFunc(records, again, bytes.Equal) {
			t.Error("the incomplete record has changed the content")
		}
	})
}
