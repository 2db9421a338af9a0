package vmm_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"scstore/consensus/meta"
	"scstore/vmm"
)

const equipped = "x86-64-v2-pc7.2-r2"

// process returns one with a disk or a card for each letter. Capitals are cards.
func process(model, devices string) vmm.Spec {
	s := vmm.Spec{CPUModel: model, CPUs: 2, MemoryBytes: 1 << 30}
	for name := range strings.SplitSeq(devices, "") {
		if name == strings.ToLower(name) {
			s = s.WithDisk(vmm.Disk{Export: name, ReadOnly: name == "s"})
		} else {
			s = s.WithNet(vmm.Net{MAC: name})
		}
	}
	return s
}

func slots(s vmm.Spec) (list []int) {
	for _, d := range s.Disks {
		list = append(list, d.Slot)
	}
	for _, n := range s.Nets {
		list = append(list, n.Slot)
	}
	return list
}

// Processes of earlier releases have the slots that QEMU gave them, one after the other.
func TestSpec_SlotsOfOlderHardwareStay(t *testing.T) {
	if got := slots(process(vmm.CPUModel, "abAB")); !slices.Equal(got, []int{3, 4, 5, 6}) {
		t.Errorf("got %v", got)
	}
	if one, two := slots(process(equipped, "aA")), slots(process(equipped, "abA")); one[1] != two[2] {
		t.Errorf("a disk moves a card from slot %d to %d", one[1], two[2])
	}
}

// Guests name a card after its slot.
func TestSpec_ManyDisksMoveNoCard(t *testing.T) {
	cards := func(s vmm.Spec) []int { return slots(s)[len(s.Disks):] }
	want := cards(process(equipped, "AB"))
	for _, devices := range []string{"abcdefghijklmnopqrAB", "AabcdefghijklmnopqrB", "ABabcdefghijklmnopqr"} {
		s := process(equipped, devices).InOrder()
		if got := cards(s); !slices.Equal(got, want) || len(s.Disks) != 18 || !slices.IsSorted(slots(s)[:18]) {
			t.Errorf("%s has the slots %v, want its disks in order and its cards at %v", devices, slots(s), want)
		}
	}
}

func TestSpec_DevicesKeepTheirPlaces(t *testing.T) {
	now, want := process(equipped, "abcsAB"), process(equipped, "acdBC")
	rest, ok := now.Without(want)
	next := rest.With(want)
	if got := slots(next); !ok || !slices.Equal(got, []int{3, 5, 6, 4, 19, 20}) || next.Pending(want) != nil {
		t.Errorf("slots %v, pending %v", got, next.Pending(want))
	}
	now.Bus = meta.VMSATA
	if _, ok := now.Without(want); ok {
		t.Error("a disk on SATA is removed")
	}
}

func TestSpec_GrowsWithinItsRoom(t *testing.T) {
	for name, c := range map[string]struct {
		model   string
		change  func(*vmm.Spec)
		pending []string
	}{
		"more":           {equipped, func(s *vmm.Spec) { s.CPUs, s.MemoryBytes, s.CD = 8, 4<<30, "cd" }, nil},
		"too much":       {equipped, func(s *vmm.Spec) { s.CPUs, s.MemoryBytes = 9, 5<<30 }, []string{"cpus", "memory"}},
		"less":           {equipped, func(s *vmm.Spec) { s.CPUs, s.MemoryBytes = 1, 512<<20 }, []string{"cpus", "memory"}},
		"an odd step":    {equipped, func(s *vmm.Spec) { s.MemoryBytes += 100 << 20 }, []string{"memory"}},
		"other devices":  {equipped, func(s *vmm.Spec) { s.NIC, s.Keys = meta.VME1000E, "k" }, []string{"nic", "ssh-key"}},
		"older hardware": {vmm.PlainModel, func(s *vmm.Spec) { s.CPUs, s.CD, s.CPUModel = 3, "cd", equipped }, []string{"cpus", "cdrom", "hardware"}},
	} {
		now, want := process(c.model, "a"), process(c.model, "a")
		c.change(&want)
		next := now.With(want)
		if got := next.Pending(want); !slices.Equal(got, c.pending) || !reflect.DeepEqual(next.With(want), next) {
			t.Errorf("%s: pending %v, want %v; again: %+v", name, got, c.pending, next.With(want))
		}
	}
}

func TestNumberCards_FillsGaps(t *testing.T) {
	numbers, after := vmm.NumberCards([]string{"red", "blue", "green"}, []string{"amber", "blue", "green", "white"})
	if !slices.Equal(numbers, []int{0, 1, 2, 3}) || !slices.Equal(after, []string{"amber", "blue", "green", "white"}) {
		t.Errorf("got %v, %q", numbers, after)
	}
	if numbers, _ := vmm.NumberCards([]string{"red"}, []string{"blue", "red"}); !slices.Equal(numbers, []int{1, 0}) {
		t.Errorf("a new card takes the number of an old one: %v", numbers)
	}
}
