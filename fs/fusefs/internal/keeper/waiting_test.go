package keeper

import (
	"fmt"
	"os"
	"testing"
)

func stat(name string, flags, signals int) string {
	return fmt.Sprintf("17 (%s) D 1 17 17 0 -1 %d 90 0 0 0 0 0 0 0 20 0 1 0 555 8000 200 99 1 2 3 0 0 %d 0 0 0 0\n", name, flags, signals)
}

func TestMustNotWait_KnowsWhoUnmountsOrEnds(t *testing.T) {
	for text, want := range map[string]bool{
		stat("umount", 0x400000, 0): true, stat("qemu", 0x400004, 0): true, stat("a) b", 0x400000, 256): true,
		stat("qemu", 0x400000, 0): false, stat("qemu", 0x400000, 512): false, stat("umount) x", 0x400000, 0): false,
		statOf(uint32(os.Getpid())): false, statOf(0): false,
	} {
		if got := mustNotWait(text); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func FuzzMustNotWait(f *testing.F) {
	f.Add("a) D (b")
	f.Fuzz(func(t *testing.T, name string) {
		mustNotWait(name)
		if mustNotWait(stat("x"+name, 0, 0)) || !mustNotWait(stat(name, 4, 0)) {
			t.Errorf("the name %q changes the other fields", name)
		}
	})
}
