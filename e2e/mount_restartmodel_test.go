package e2e_test

import (
	"bufio"
	"fmt"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/testkit"
)

// restarter runs a host, and ends it after a seeded time by SIGKILL and SIGUSR2 in turns, until its input ends. The test
// cannot do that itself: a goroutine that waits for a mapped page stops all others at the next garbage collection.
const restarter = `import itertools, random, select, signal, subprocess, sys
random.seed(1)
for how in itertools.cycle([signal.SIGKILL, signal.SIGUSR2]):
    host = subprocess.Popen(["setpriv", "--pdeathsig", "TERM"] + sys.argv[1:], stderr=subprocess.PIPE, text=True)
    said = "".join(itertools.takewhile(lambda line: line != "scstore: ready\n", host.stderr))
    print(flush=True)
    last = select.select([sys.stdin], [], [], random.choice([0.02, 0.3, 0.3, 1.5]) * random.random())[0]
    host.send_signal(signal.SIGTERM if last else how)
    said += host.stderr.read()
    if host.wait() > 0: sys.exit(said)
    sys.stderr.writelines(line for line in said.splitlines(True) if "WARN" in line or "ERROR" in line)
    if last: break`

// restarting mounts a host that restarts all the time. It calls work with rising seeds until there were enough restarts.
func restarting(t *testing.T, restarts int64, work func(at string, seed uint64)) {
	at := fusefstest.Folder(t, "")
	cmd := exec.Command("python3", "-c", restarter, program, "serve", "--dir", t.TempDir(), "--mount", at)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, e2e.StartChild(cmd))
	defer func() {
		defer func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }() // it is only there after a failure
		check(t, in.Close())
		check(t, cmd.Wait())
	}()
	var starts atomic.Int64
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			starts.Add(1)
		}
	}()
	testkit.Eventually(t, "the host is ready", func() bool { return starts.Load() > 0 })
	seed := uint64(0)
	for ; starts.Load() <= restarts && !t.Failed() && isMountPoint(t, at); seed++ {
		work(at, seed)
	}
	t.Logf("%d rounds, %d starts", seed, starts.Load())
}

//test:slow
func TestMount_AgreesWithItsModelThroughRestarts(t *testing.T) {
	t.Run("contents", func(t *testing.T) {
		restarting(t, 40, func(at string, seed uint64) { fusefstest.Contents(t, at, seed, 5000) })
	})
	t.Run("names", func(t *testing.T) {
		restarting(t, 40, func(at string, seed uint64) { fusefstest.Random(t, at, seed, 300) })
	})
}

// sqliteWriters has two processes commit 300 rows each. They share the index of the log through a mapping, and use locks.
const sqliteWriters = `import os, sqlite3, sys
def connect(): return sqlite3.connect(sys.argv[1] + "/db", timeout=600, isolation_level=None)
db = connect()
assert db.execute("pragma journal_mode=wal").fetchone() == ("wal",)
db.execute("create table if not exists rows(key blob unique, value blob)")
db.close()
child = os.fork()
db = connect()
for _ in range(300): db.execute("insert into rows values(randomblob(16), randomblob(1000))")
if not child: os._exit(0)
assert os.wait()[1] == 0
assert db.execute("pragma integrity_check").fetchone() == ("ok",)
assert db.execute("select count(*) from rows").fetchone() == (600 * int(sys.argv[2]),)`

//test:slow
func TestMount_SQLiteSeesNoRestart(t *testing.T) {
	restarting(t, 40, func(at string, seed uint64) { tool(t, "python3", "-c", sqliteWriters, at, fmt.Sprint(seed+1)) })
}
