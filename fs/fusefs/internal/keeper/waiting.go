package keeper

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/ledger"
)

// maxWaitingBytes limits the requests that a keeper reads. Further ones stay in the kernel.
const maxWaitingBytes = 128 << 20

// waitingRoom has the requests that arrive while there is no host. Some callers must not wait for one:
//
//   - umount(8), which looks at a mount before it removes it, gets an error.
//   - So does systemd, which looks at the mount points of fstab during a reload, and can start no service meanwhile.
//   - So does a program that is ending, which would keep the mount busy.
//   - close(2) succeeds unless the file is known to be fenced. Each child of a program closes that program's files, and one
//     of these children may be the command that starts the host.
//
// The kernel gives requests out in order only, so the keeper has to read all of them to find these.
type waitingRoom struct {
	device   *connection.Device
	records  ledger.Records
	requests []connection.Request
	bytes    int
	buffer   []byte
	checked  time.Time // when all requests were last looked at
}

// attend waits for a request or for a host, for at most one checkPeriod, and answers the callers that must not wait.
func (w *waitingRoom) attend() {
	if time.Since(w.checked) > checkPeriod {
		w.requests = slices.DeleteFunc(w.requests, w.answer)
		w.checked = time.Now()
	}
	if w.bytes > maxWaitingBytes {
		time.Sleep(checkPeriod)
		return
	}
	w.device.Await(listenerFD, checkPeriod)
	request, _ := w.device.Read(w.buffer) // the keeper notices the end of the connection by itself
	if request != nil && !w.answer(request) {
		w.requests = append(w.requests, bytes.Clone(request))
		w.bytes += len(request)
	}
}

// answer answers a request if its caller must not wait, and reports whether it has.
func (w *waitingRoom) answer(request connection.Request) bool {
	status := request.HarmlessError()
	switch handle, closes := request.Closes(); {
	case closes && w.records[ledger.Key{Kind: ledger.Fenced, Number: handle}] != nil:
		status = syscall.EIO
	case closes:
		status = 0
	case !request.MayFail() || !mustNotWait(statOf(request.Thread())):
		return false
	}
	return w.device.Write(request.Reply(status)) == nil
}

func statOf(thread uint32) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", thread)) // empty for the kernel's own requests
	return string(stat)
}

// mountManagers are names of programs, which the kernel cuts after 15 bytes.
var mountManagers = []string{"umount", "fusermount", "fusermount3", "systemd", "systemd-fstab-g", "systemd-shutdow"}

// mustNotWait reports whether a thread manages mounts or is ending. stat is described in proc_pid_stat(5).
func mustNotWait(stat string) bool {
	t := parseThread(stat)
	return slices.Contains(mountManagers, t.name) || t.exiting || t.killed
}

// thread is the state of a caller.
type thread struct {
	name            string
	exiting, killed bool
}

func parseThread(stat string) thread {
	const (
		flagsField, signalsField = 9 - 3, 31 - 3 // counted from the field after the name
		exiting                  = 0x4           // PF_EXITING
		killed                   = 1 << (syscall.SIGKILL - 1)
	)
	from, to := strings.IndexByte(stat, '('), strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[to+1:])
	if from < 0 || to < from || len(fields) <= signalsField {
		return thread{}
	}
	flags, _ := strconv.ParseUint(fields[flagsField], 10, 64)     // 0 if it is no number
	signals, _ := strconv.ParseUint(fields[signalsField], 10, 64) // the kernel turns every fatal signal into SIGKILL
	return thread{name: stat[from+1 : to], exiting: flags&exiting != 0, killed: signals&killed != 0}
}
