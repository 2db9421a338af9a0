//go:build soak

package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"scstore"
	"scstore/e2e"
)

// inflict inflicts a random fault while a user gives commands, and ends it after a random time.
func (m *month) inflict() {
	host, lasts := m.someHost(), time.Duration(m.dice.Int64N(40_000))*time.Millisecond
	kinds := []string{"freeze", "cut", "fill the disk of", "take the backup target from", "kill", "kill", "stop"}
	if host == elder {
		kinds = kinds[:4]
	}
	kind := kinds[m.dice.IntN(len(kinds))]
	choreEnded, delay := m.startChore(m.someChore()), time.Duration(m.dice.Int64N(3000))*time.Millisecond
	m.tally.add("fault: " + kind + " a host")
	m.disturbed(fmt.Sprintf("%s %s for %v", kind, host, lasts), func() {
		time.Sleep(delay)
		m.carryOutFault(kind, host, lasts)
		m.meet()
		switch err := choreEnded(); {
		case errors.Is(err, errWrongBytes):
			m.t.Fatal(err)
		case err != nil:
			m.note("the user's commands have failed: %v", err)
			m.tally.add("chores that a fault has ended")
		}
		m.removeAll(scratch)
	})
}

func (m *month) carryOutFault(kind, host string, lasts time.Duration) {
	during := func(begin, end func() error) {
		check(m.t, begin())
		time.Sleep(lasts)
		check(m.t, end())
	}
	signal := func(s syscall.Signal) func() error {
		return func() error { return syscall.Kill(m.sites.Host(host).PID(), s) }
	}
	switch kind {
	case "kill":
		m.restartHost(host, m.sites.Kill, lasts)
	case "stop":
		m.restartHost(host, m.stopForRestart, lasts)
	case "freeze":
		during(signal(syscall.SIGSTOP), signal(syscall.SIGCONT))
	case "cut":
		during(func() error { return m.sites.Cut(host) }, func() error { return m.sites.Heal(host) })
	case "fill the disk of":
		file := filepath.Join(m.dir, "disk-"+host, "other")
		_, _ = toolError(m.t, "fallocate", "--length", "2G", file) // it fails when it has taken all space
		time.Sleep(lasts)
		check(m.t, os.Remove(file))
	default:
		away := m.target() + ".away"
		during(func() error { return os.Rename(m.target(), away) }, func() error { return os.Rename(away, m.target()) })
	}
}

// stopForRestart stops a host as its service does for a restart, which keeps its mount.
func (m *month) stopForRestart(host string) error {
	s := m.sites.Host(host)
	if err := syscall.Kill(s.PID(), syscall.SIGUSR2); err != nil {
		return err
	}
	select {
	case <-s.Exited():
	case <-time.After(sitesPatience):
		return fmt.Errorf("host %s does not stop: %w", host, scstore.ErrBusy)
	}
	if s.ExitCode() != 0 {
		m.t.Errorf("host %s has stopped with exit code %d", host, s.ExitCode())
	}
	return m.sites.Kill(host) // this only makes the sites forget it
}

func (m *month) restartHost(host string, end func(string) error, down time.Duration) {
	check(m.t, end(host))
	time.Sleep(down)
	check(m.t, m.sites.Start(m.ctx, host))
	m.journal.follow(host)
	m.meet()
}

// disturbed does something after which hosts may log errors until the cluster is healthy again.
func (m *month) disturbed(what string, do func()) {
	m.note("step %d: %s", m.stage, what)
	m.disturb()
	m.journal.faults = append(m.journal.faults, faultTime{what: strings.Fields(what)[0], from: time.Now()})
	do()
	m.settle()
	m.journal.faults[len(m.journal.faults)-1].to = time.Now()
}

// faultTime is the time from the beginning of a fault until the cluster was healthy again; to is zero before that.
type faultTime struct {
	what     string
	from, to time.Time
}

// hostJournal reads the warnings and errors of the hosts that run this release.
type hostJournal struct {
	*trial
	followed []*followedLog
	faults   []faultTime
	strict   bool // warnings are failures too
}

type followedLog struct {
	host   string
	server *e2e.Server
	read   time.Time // of the last line that was judged
}

func (j *hostJournal) follow(host string) {
	j.followed = append(j.followed, &followedLog{host: host, server: j.sites.Host(host)})
}

var complaint = regexp.MustCompile(`(?m)^time=(\S+) level=(WARN|ERROR) msg=("(?:[^"\\]|\\.)*"|\S+).*$`)

// review judges the new lines, and counts them by their message and by the fault during which they were logged.
func (j *hostJournal) review() {
	for _, log := range j.followed {
		newest := log.read
		for _, line := range complaint.FindAllStringSubmatch(log.server.Said(), -1) {
			at, err := time.Parse(time.RFC3339Nano, line[1])
			check(j.t, err)
			if at.After(log.read) {
				newest = at
				j.judge(log.host, at, line[2], line[3], line[0])
			}
		}
		log.read = newest
	}
	j.followed = slices.DeleteFunc(j.followed, func(log *followedLog) bool { return j.sites.Host(log.host) != log.server })
}

func (j *hostJournal) judge(host string, at time.Time, level, message, line string) {
	i := slices.IndexFunc(j.faults, func(f faultTime) bool { return !at.Before(f.from) && (f.to.IsZero() || at.Before(f.to)) })
	if i >= 0 {
		kind := fmt.Sprintf("log after a fault: %s %s (%s)", level, message, j.faults[i].what)
		if level == "ERROR" && j.tally.count(kind) == 0 {
			j.note("host %s has logged: %s", host, line)
		}
		j.tally.add(kind)
		return
	}
	kind := fmt.Sprintf("log without a fault: %s %s", level, message)
	if j.tally.count(kind) == 0 { // the debug lines are gone by the end of the test
		_, _ = j.sites.Run(j.ctx, host, "support", j.record.Path(fmt.Sprintf("%s.%s.zip", host, at.Format("150405.000"))))
	}
	j.tally.add(kind)
	if level == "ERROR" || j.strict {
		j.t.Errorf("host %s has logged, without a fault: %s", host, line)
	} else {
		j.note("host %s has logged, without a fault: %s", host, line)
	}
}
