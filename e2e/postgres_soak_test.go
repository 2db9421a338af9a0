//go:build soak

package e2e_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sort"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/storage/history/rules"
	"scstore/internal/testkit"
)

// postgresDisk makes a file system with the programs of PostgreSQL, as /bin/initdb and so on, in a tree that has busybox.
const postgresDisk = `set -e; bin=$(ls -d /usr/lib/postgresql/*/bin | tail -1); programs="$bin/postgres $bin/initdb $bin/pg_ctl $bin/psql"
cp --parents -rL $programs $(dirname $bin)/lib/plpgsql.so $(dirname $bin)/lib/dict_snowball.so /usr/share/postgresql/[0-9]* /usr/share/zoneinfo/UTC $(ldd $programs | grep -o '[[:space:]]/[^ ]*' | sort -u) "$0"
ln -s $programs "$0/bin"; echo pg:x:7:7::/:/bin/sh >"$0/etc/passwd"; echo pg:x:7: >"$0/etc/group"; chmod 1777 "$0/tmp"; chmod 755 "$0"
mke2fs -q -t ext4 -d "$0" "$1" 512M`

// database is the guest of a VM whose first disk has PostgreSQL and its tables, and whose second one has its WAL.
type database struct{ *vmConsole }

// attachDatabase waits for a guest that has just been started, and mounts its disks.
func attachDatabase(t *testing.T, s *e2e.Sites, site, name string) database {
	t.Helper()
	db := database{consoleThere(t, s, site, name)}
	db.expect("@ready")
	db.do(`mount -t ext4 /dev/vda /disk && mount -t ext4 /dev/vdb /disk/wal && mkdir -m 1777 /dev/shm && mount --bind /dev /disk/dev`)
	db.do(`pg() { chroot /disk /bin/su pg -c "$1"; }; sql() { pg "psql -h /tmp -qtA -v ON_ERROR_STOP=1 postgres"; }`)
	return db
}

func (db database) start() {
	db.t.Helper()
	db.do(`rm -f /disk/data/postmaster.pid /disk/tmp/.s.*; pg "pg_ctl -w -D /data -l /tmp/log -o '-k /tmp -c listen_addresses= -c jit=off' start" || ! cat /disk/tmp/log`)
}

// expectRows ends the test unless the table has the rows from 1 on without a gap, and their number is within bounds.
func (db database) expectRows(least, most int) {
	db.t.Helper()
	db.do(`echo "select count(*), count(*) = max(n) and min(n) = 1 and count(distinct n) = max(n) and max(n) between %d and %d from rows" | sql | tee /dev/ttyS0 | grep -q '|t$'`, least, most)
}

// commit lets the guest commit one numbered row after another, with checkpoints between them. It returns when each
// commit was acknowledged, until some time has passed. The guest goes on.
func (db database) commit(d time.Duration) (acked []time.Time) {
	db.say(`0 (n=0; while n=$((n+1)); do echo "insert into rows values ($n); select '#$n';"; [ $((n%200)) = 0 ] && echo "checkpoint;"; usleep 10000; done | sql &)`)
	for end := time.After(d); ; {
		select {
		case line := <-db.lines:
			if line.text == fmt.Sprint("#", len(acked)+1) {
				acked = append(acked, line.at)
			}
		case <-end:
			return acked
		}
	}
}

func TestPostgres_RecoversAtAnyMoment(t *testing.T) {
	// slack allows for the console, which reports a commit a little late, and for a timer on a busy machine.
	const moments, slack = 20, 250 * time.Millisecond
	s, tree, images := startSites(t, 20*time.Millisecond, 0), t.TempDir(), t.TempDir()
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	check(t, e2e.MakeTree(t.Context(), tree, "init", "", "etc", "tmp", "data", "wal"))
	tool(t, "sh", "-c", postgresDisk, tree, filepath.Join(images, "data"))
	tool(t, "mke2fs", "-q", "-t", "ext4", filepath.Join(images, "wal"), "256M")
	for name, size := range map[string]string{"data": "512M", "wal": "256M"} {
		at(t, s, "a", "volume", "create", name, "--size", size)
		tool(t, "nbdcopy", filepath.Join(images, name), s.Host("a").URL(name))
	}
	at(t, s, "a", append([]string{"vm", "create", "db", "--volume", "data", "--volume", "wal", "--memory", "512M"}, mustShell(t)...)...)
	at(t, s, "a", "placement", "set", "data", "--replicas", "b")
	at(t, s, "a", "history", "set", "db", "--keep", "7d")
	at(t, s, "a", "vm", "start", "db")
	db := attachDatabase(t, s, "a", "db")
	db.do(`chown 7:7 /disk/data /disk/wal && pg "initdb --data-checksums --no-locale --no-sync -D /data -X /wal/pg" && sync`)
	db.start()
	db.do(`echo "create table rows (n int primary key)" | sql`)
	acked := db.commit(45 * time.Second)
	rowsBy := func(when time.Time) int {
		return sort.Search(len(acked), func(i int) bool { return acked[i].After(when) })
	}

	dice, chosen, widest := rand.New(rand.NewPCG(testkit.Seed(t), 59)), make([]time.Time, moments), time.Duration(0)
	siteOf := func(i int) string { return []string{"a", "b"}[2*i/moments] }
	for i := range chosen {
		if i == moments/2 {
			check(t, errors.Join(s.Kill("a"), e2e.KillMachines(s.Folder("a"))))
			promote(t, s, "data", "b")
		}
		chosen[i] = acked[0].Add(2*time.Second + time.Duration(dice.Int64N(int64(38*time.Second))))
		at(t, s, siteOf(i), "vm", "clone", "db", fmt.Sprint("clone", i), "--at", chosen[i].Format(time.RFC3339Nano))
		points := decoded[api.History](t, at(t, s, siteOf(i), "--json", "history", "ls", "db")).Points
		widest = max(widest, chosen[i].Sub(points[sort.Search(len(points), func(j int) bool { return points[j].At.After(chosen[i]) })-1].At))
	}
	t.Logf("%d commits; no moment was more than %v after its restore point", len(acked), widest)
	for i, moment := range slices.Backward(chosen) {
		if i == moments/2-1 {
			check(t, s.Start(t.Context(), "a"))
		}
		name := fmt.Sprint("clone", i)
		at(t, s, siteOf(i), "vm", "start", name)
		clone := attachDatabase(t, s, siteOf(i), name)
		clone.start()
		clone.expectRows(rowsBy(moment.Add(-rules.Interval-slack)), rowsBy(moment.Add(slack))+1)
		at(t, s, siteOf(i), "vm", "rm", "--force", "--purge", name)
	}

	at(t, s, "b", "vm", "start", "db")
	db = attachDatabase(t, s, "b", "db")
	db.start()
	before := time.Now()
	db.do(`echo "drop table rows; checkpoint;" | sql && ! echo "select * from rows" | sql`)
	at(t, s, "c", "vm", "rollback", "db", "--at", before.Format(time.RFC3339Nano), "--restart")
	db = attachDatabase(t, s, "b", "db")
	db.start()
	db.expectRows(rowsBy(slices.MaxFunc(chosen, time.Time.Compare)), math.MaxInt32)
}
