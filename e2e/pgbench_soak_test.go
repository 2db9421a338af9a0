//go:build soak

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

const pgbenchClients = 4

// countedTransaction is that of pgbench, whose row of history also names its client. A client commits one after the other, so its number of
// rows says which of its transactions the database has.
const countedTransaction = `\set aid random(1, 100000 * :scale)
\set bid random(1, :scale)
\set tid random(1, 10 * :scale)
\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP, :client_id);
END;
`

// postgresOnVolume is a PostgreSQL of this machine. Its files are in an ext4 on a volume, which nbdfuse and a loop device attach. An
// emulated guest would be too slow to show what a flush costs.
type postgresOnVolume struct {
	t       *testing.T
	dir     string // It has the socket, the logs and the mount points.
	nbdfuse *exec.Cmd
	server  *exec.Cmd
}

// newPostgres makes a database for pgbench on an empty volume, and starts it.
func newPostgres(t *testing.T, url string) *postgresOnVolume {
	dir, err := os.MkdirTemp("", "scstore-pgbench") //nolint:usetesting // The user postgres may not enter the test's own folder.
	check(t, err)
	p := &postgresOnVolume{t: t, dir: dir}
	t.Cleanup(func() {
		p.detach()
		check(t, os.RemoveAll(dir))
	})
	sub(t, dir, "nbd")
	sub(t, dir, "disk")
	check(t, os.WriteFile(p.path("transaction"), []byte(countedTransaction), 0o644))
	p.connect(url)
	tool(t, "mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0", p.path("nbd/nbd"))
	tool(t, "mount", "-o", "loop", p.path("nbd/nbd"), p.path("disk"))
	tool(t, "chown", "postgres", dir, p.path("disk"))
	p.run("initdb", "--data-checksums", "--no-locale", "-D", p.path("disk/data"))
	p.start()
	p.run("pgbench", "--initialize", "--scale=4", "--quiet")
	return p
}

func (p *postgresOnVolume) path(name string) string { return filepath.Join(p.dir, name) }

func (p *postgresOnVolume) command(program string, args ...string) *exec.Cmd {
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/" + program)
	if err != nil || len(found) == 0 {
		p.t.Fatalf("PostgreSQL's %s is not installed: %v", program, err)
	}
	cmd := exec.Command("setpriv", append([]string{"--reuid=postgres", "--regid=postgres", "--clear-groups", found[0]}, args...)...)
	cmd.Dir, cmd.Env = p.dir, append(cmd.Environ(), "PGHOST="+p.dir, "PGDATABASE=postgres", "PGUSER=postgres")
	return cmd
}

func (p *postgresOnVolume) run(program string, args ...string) string {
	p.t.Helper()
	out, err := p.command(program, args...).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s %v: %v\n%s", program, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (p *postgresOnVolume) connect(url string) {
	p.nbdfuse = exec.Command("nbdfuse", "--connections=1", p.path("nbd"), url)
	check(p.t, e2e.StartChild(p.nbdfuse))
	testkit.Eventually(p.t, "nbdfuse shows the volume", func() bool {
		_, err := os.Stat(p.path("nbd/nbd"))
		return err == nil
	})
}

func (p *postgresOnVolume) start() {
	p.server = p.command("postgres", "-D", p.path("disk/data"), "-k", p.dir, "-c", "listen_addresses=", "-c", "restart_after_crash=off")
	check(p.t, e2e.StartChild(p.server))
	testkit.Eventually(p.t, "PostgreSQL has recovered", func() bool { return p.command("pg_isready").Run() == nil })
}

// attach starts the database of a volume.
func (p *postgresOnVolume) attach(url string) {
	p.connect(url)
	tool(p.t, "mount", "-o", "loop", p.path("nbd/nbd"), p.path("disk"))
	p.start()
}

// detach ends the database and its mounts, also if the volume has gone.
func (p *postgresOnVolume) detach() {
	if p.server != nil {
		_ = p.server.Process.Signal(syscall.SIGQUIT) // It may have ended already, after a failed write.
		_ = p.server.Wait()
	}
	for _, dir := range []string{p.path("disk"), p.path("nbd")} {
		testkit.Eventually(p.t, dir+" is unmounted", func() bool {
			_, err := e2e.Output(context.Background(), "sh", "-c", `! grep -qF " $0 " /proc/mounts || umount "$0"`, dir)
			return err == nil
		})
	}
	if p.nbdfuse != nil {
		_ = p.nbdfuse.Wait() // It fails if its server has gone.
	}
	p.server, p.nbdfuse = nil, nil
}

var pgbenchRate = regexp.MustCompile(`tps = ([0-9]+)`)

// TestPostgres_ThePriceOfACopy writes a table of docs/benchmarks.md: the transactions a second of each round.
func TestPostgres_ThePriceOfACopy(t *testing.T) {
	s, databases := startSites(t, 0, 0), map[string]*postgresOnVolume{}
	for _, name := range []string{"alone", "mirrored"} {
		at(t, s, "a", "volume", "create", name, "--size", "1G")
		databases[name] = newPostgres(t, s.Host("a").URL(name))
	}
	at(t, s, "a", "placement", "set", "mirrored", "--replicas", "b", "--mode", "sync")
	waitLossless(t, s, "a", "mirrored")
	for _, clients := range []int{1, pgbenchClients} {
		rates := map[string][]string{}
		for range 5 {
			for name, p := range databases {
				out := p.run("pgbench", "--time=5", "--client="+strconv.Itoa(clients))
				rates[name] = append(rates[name], pgbenchRate.FindStringSubmatch(out)[1])
			}
		}
		t.Logf("%d clients: %v", clients, rates)
	}
}

func TestPostgres_KeepsEachCommitThroughTwentyLostOwners(t *testing.T) {
	s, owner, other := startSites(t, 0, 0), "a", "b"
	at(t, s, owner, "volume", "create", "db", "--size", "1G")
	at(t, s, owner, "placement", "set", "db", "--replicas", "a,b", "--mode", "sync", "--degrade-after", "1m")
	p, dice, total := newPostgres(t, s.Host(owner).URL("db")), rand.New(rand.NewPCG(testkit.Seed(t), 118)), 0
	for round := range 20 {
		waitLossless(t, s, owner, "db")
		earlier, log := p.transactions(), fmt.Sprint("round", round)
		pgbench := p.command("pgbench", "--no-vacuum", "--time=600", "--client="+strconv.Itoa(pgbenchClients), "--scale=4",
			"--file=transaction", "--log", "--log-prefix="+log)
		check(t, e2e.StartChild(pgbench))
		testkit.Eventually(t, "pgbench commits", func() bool { return p.transactions()[0] > earlier[0] })
		time.Sleep(time.Duration(dice.Int64N(int64(3 * time.Second))))
		check(t, s.Kill(owner))
		if pgbench.Wait() == nil {
			t.Fatal("pgbench has gone on without its disk")
		}
		p.detach()
		promote(t, s, "db", other)
		check(t, s.Start(t.Context(), owner)) // It is a copy now, and the flushes of the recovery would wait for it.
		p.attach(s.Host(other).URL("db"))
		kept := p.transactions()
		for client, committed := range p.logged(fmt.Sprint(log, ".", pgbench.Process.Pid)) {
			if got := kept[client] - earlier[client]; got != committed && got != committed+1 {
				t.Fatalf("round %d: client %d has committed %d transactions, and the successor has %d", round, client, committed, got)
			}
			total += committed
		}
		p.wantBalanced()
		owner, other = other, owner
	}
	t.Logf("the successors had all %d transactions", total)
}

// transactions returns how many transactions of each client the database has.
func (p *postgresOnVolume) transactions() (count [pgbenchClients]int) {
	for row := range strings.Lines(p.run("psql", "-tA", "-F", " ", "-c", "select filler::int, count(*) from pgbench_history group by 1")) {
		var client, n int
		_, err := fmt.Sscan(row, &client, &n)
		check(p.t, err)
		count[client] = n
	}
	return count
}

// logged returns how many commits PostgreSQL has acknowledged to each client, by a log of pgbench.
func (p *postgresOnVolume) logged(name string) (count [pgbenchClients]int) {
	text, err := os.ReadFile(p.path(name))
	for line := range strings.Lines(string(text)) {
		var client int
		_, scanErr := fmt.Sscan(line, &client)
		err = errors.Join(err, scanErr)
		count[client]++
	}
	check(p.t, err)
	return count
}

func (p *postgresOnVolume) wantBalanced() {
	p.t.Helper()
	const sums = `select count(distinct s) from (select sum(delta) s from pgbench_history
		union all select sum(abalance) from pgbench_accounts
		union all select sum(tbalance) from pgbench_tellers union all select sum(bbalance) from pgbench_branches) sums`
	if got := p.run("psql", "-tA", "-c", sums); got != "1" {
		p.t.Fatalf("the four tables have %s different sums, so a transaction is there in part", got)
	}
}
