// Scribe runs in a guest. It writes numbered records to two disks in turn, past all caches, and reads earlier ones back.
// Each record is written only after the one before was acknowledged. So disks that were stopped at one moment have all
// records up to some number, and no later one.
//
// It prints "boot N" when it has verified that, "ack N" for each record, and "FAULT" for an error or a wrong byte. It
// takes commands on its console: write, read, idle, and report, which prints the longest request since the last report.
package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"
)

const (
	slots      = 1024 // of both disks
	blockBytes = 4096
	slotBytes  = 32 << 10
)

var (
	disks   [2]*os.File
	block   []byte // aligned
	slowest time.Duration
)

// say prints a number twice, so that a line that was cut can be told from a whole one.
func say(word string, n uint64) { fmt.Println(word, n, n) }

func check(err error) {
	if err != nil {
		fmt.Println("FAULT", err)
		time.Sleep(time.Hour)
	}
}

func record(n uint64) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), blockBytes/8)
}

func timed(request func() error) {
	begun := time.Now()
	check(request())
	slowest = max(slowest, time.Since(begun))
}

func transfer(do func(*os.File, []byte, int64) (int, error), n uint64) {
	timed(func() error {
		_, err := do(disks[n%2], block, int64(n%slots/2*slotBytes))
		return err
	})
}

// verify reads the record that was written so many before the last one.
func verify(last, age uint64) {
	transfer((*os.File).ReadAt, last-age)
	if want := last - min(age, last); !bytes.Equal(block, record(want)) {
		check(fmt.Errorf("found record %d in place of %d", binary.BigEndian.Uint64(block), want))
	}
}

func boot() (last uint64) {
	var err error
	block, err = syscall.Mmap(-1, 0, blockBytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	check(err)
	for i, name := range []string{"/dev/vda", "/dev/vdb"} {
		disks[i], err = os.OpenFile(name, os.O_RDWR|syscall.O_DIRECT, 0)
		check(err)
	}
	for slot := range uint64(slots) {
		transfer((*os.File).ReadAt, slot)
		last = max(last, binary.BigEndian.Uint64(block))
	}
	for age := range uint64(slots) {
		verify(last, age)
	}
	say("boot", last)
	return last
}

// nextCommand waits only while the guest is idle, because an emulated one that polls takes a tenth of a core.
func nextCommand(commands <-chan string, mode string) (command string, ok bool) {
	if mode == "idle" {
		return <-commands, true
	}
	select {
	case command = <-commands:
		return command, true
	default:
		return "", false
	}
}

func main() {
	last, mode, commands := boot(), "write", make(chan string)
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			commands <- strings.TrimSpace(lines.Text())
		}
	}()
	for ; ; time.Sleep(10 * time.Millisecond) {
		if command, ok := nextCommand(commands, mode); ok {
			if command != "report" {
				mode = command
			}
			say("done", uint64(slowest.Microseconds()))
			slowest = 0
		}
		switch mode {
		case "write":
			last++
			copy(block, record(last))
			transfer((*os.File).WriteAt, last)
			timed(disks[last%2].Sync)
			say("ack", last)
			fallthrough
		case "read":
			verify(last, rand.Uint64N(4))
			verify(last, rand.Uint64N(slots))
			say("verified", last)
		}
	}
}
