//go:build soak

package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"scstore/e2e"
)

// scratch is the folder in which users do their chores.
const scratch = "scratch/"

// choreID finds the $ID of a chore in the first column of a listing.
var choreID = regexp.MustCompile(`(?m)^n\d+\b`)

var errWrongBytes = errors.New("the bytes are wrong")

// chore is a user's sequence of commands, which ends at the first failure. A chore that succeeds leaves nothing behind.
type chore struct {
	ctx         context.Context //nolint:containedctx // that of the test
	sites       *e2e.Sites
	mounts      map[string]string
	host, other string // the first one gets the commands
	name        string // is unique, and begins the names of all that the chore creates
	dir         string // for its files
	content     []byte // of the file "in" there
	err         error
}

var chores = map[string]func(*chore){
	"clones": (*chore).clones, "trash": (*chore).trash, "files": (*chore).files, "restore": (*chore).restore,
	"machine": (*chore).machine, "looks": (*chore).looks, "accounts": (*chore).accounts,
}

func (m *month) someChore() string { return slices.Sorted(maps.Keys(chores))[m.dice.IntN(len(chores))] }

// doEachChore shows that all chores work in a healthy cluster, because during a fault they may fail.
func (m *month) doEachChore() {
	for _, kind := range slices.Sorted(maps.Keys(chores)) {
		m.stage++
		if err := m.startChore(kind)(); err != nil {
			m.t.Errorf("the chore %s has failed: %v", kind, err)
		}
	}
}

// startChore starts a chore at random hosts, and returns a function that waits for its end.
func (m *month) startChore(kind string) (ended func() error) {
	order := m.dice.Perm(len(m.hosts))
	c := &chore{
		ctx: m.ctx, sites: m.sites, mounts: m.mounts, host: m.hosts[order[0]], other: m.hosts[order[1]],
		name: fmt.Sprint(scratch, "n", m.stage), dir: sub(m.t, m.dir, fmt.Sprint("chore", m.stage)),
		content: random((1+m.dice.IntN(16))*mib, m.dice.Uint64()),
	}
	check(m.t, os.WriteFile(filepath.Join(c.dir, "in"), c.content, 0o644))
	m.note("step %d: chore %s at %s and %s", m.stage, kind, c.host, c.other)
	m.tally.add("chore: " + kind)
	done := make(chan struct{})
	m.writers.Go(func() {
		defer close(done)
		chores[kind](c)
	})
	return func() error {
		select {
		case <-done:
		case <-time.After(healPatience):
			m.t.Fatalf("a command of the chore %s hangs", kind)
		}
		return errors.Join(c.err, os.RemoveAll(c.dir))
	}
}

// expand replaces the variables of a command.
func (c *chore) expand(command string) string {
	return strings.NewReplacer("$N", c.name, "$ID", filepath.Base(c.name), "$DIR", c.dir, "$THERE", placeOf(c.other)).Replace(command)
}

// at runs commands at a host. No argument may contain a space.
func (c *chore) at(host string, commands ...string) {
	for _, command := range commands {
		if c.err == nil {
			_, c.err = c.sites.Run(c.ctx, host, strings.Fields(c.expand(command))...)
		}
	}
}

func (c *chore) run(commands ...string) { c.at(c.host, commands...) }

// shell runs a script. Only children touch a mount, because each child of a process with an open file there would wait for a frozen host.
func (c *chore) shell(script string) {
	if c.err == nil {
		_, c.err = e2e.Output(c.ctx, "sh", "-ec", c.expand(script))
	}
}

// expectOut compares the beginning of the file "out" with the file "in".
func (c *chore) expectOut(what string) {
	if c.err != nil {
		return
	}
	got, err := os.ReadFile(filepath.Join(c.dir, "out"))
	if c.err = err; err == nil && !bytes.HasPrefix(got, c.content) {
		c.err = fmt.Errorf("%s: %w", c.expand(what), errWrongBytes)
	}
}

// expectVolume exports a volume at a host, and compares it with the file "in".
func (c *chore) expectVolume(host, name string) {
	c.at(host, "volume export "+name+" $DIR/out --force")
	c.expectOut(name + " at " + host)
}

// volume creates the volume $N with the content of the file "in".
func (c *chore) volume() {
	c.run("image import $DIR/in $N-image --format raw", "volume create $N --from $N-image")
}

func (c *chore) clones() {
	c.volume()
	c.run("volume snapshot $N@s", "volume clone $N@s $N-clone", "volume resize $N-clone --size 64M", "volume move $N-clone --to $THERE")
	c.expectVolume(c.other, "$N-clone")
	c.run("volume flatten $N-clone", "volume mv $N-clone $N-flat", "volume rm $N@s", "volume rm $N --purge", "image rm $N-image")
	c.expectVolume(c.host, "$N-flat")
	c.run("volume rm $N-flat --purge")
}

func (c *chore) trash() {
	c.volume()
	c.run("limit set $N --iops 1000", "placement set $N --copies 3 --mode sync", "volume rm $N", "trash ls")
	c.at(c.other, "volume undelete $N")
	c.expectVolume(c.other, "$N")
	c.run("placement set $N --copies 1", "volume rm $N", "trash rm $N", "image rm $N-image")
}

func (c *chore) files() {
	here, there := c.mounts[c.host]+"/$N", c.mounts[c.other]+"/$N"
	c.shell(`mkdir -p ` + here + `; cd ` + here + `; for i in 1 2 3 4 5 6; do echo $i >small$i; done
		cp $DIR/in new; sync new small*; mv new large; sync .; cp large copy; sync copy .`)
	c.shell(`for i in $(seq 100); do [ -e ` + there + `/copy ] && break; sleep 0.1; done; cat ` + there + `/copy >$DIR/out`)
	c.expectOut("a file at " + c.other)
	c.shell(`rm -r ` + here)
}

func (c *chore) restore() {
	c.volume()
	c.run("backup now $N")
	c.at(c.other, "backup restore $N --from nas --as $N-back --wait")
	c.expectVolume(c.host, "$N-back")
	c.run("volume rm $N-back --purge", "volume rm $N --purge", "image rm $N-image")
}

func (c *chore) machine() {
	c.volume()
	c.run("volume create $N-root --size 8M", "net create $ID --subnet 10.99.0.0/24 --isolated",
		"vm create $N-vm --volume $N-root --memory 32M --net $ID", "vm attach $N-vm $N", "vm start $N-vm", "vm snapshot $N-vm@s",
		"vm clone $N-vm@s $N-twin", "vm migrate $N-vm --to $THERE", "vm rm $N-twin --purge", "vm stop $N-vm --force",
		"vm rollback $N-vm@s", "vm rm $N-vm@s")
	c.expectVolume(c.other, "$N")
	c.run("vm rm $N-vm --purge", "net rm $ID", "volume rm $N --purge", "volume rm $N-root --purge", "image rm $N-image")
}

func (c *chore) looks() {
	c.run("status", "status --if-lost $THERE", "host ls", "df", "volume ls", "vm ls", "snapshot ls", "history ls", "backup ls", "job ls",
		"events --since 1m", "backup verify "+inheriting+" --sample 5%", "scrub", "gc", "support $DIR/bundle.zip")
}

func (c *chore) accounts() {
	c.run("project create $ID", "user add $ID --role operator --project $ID --no-password", "user rm $ID", "project rm $ID")
}
