//go:build soak

package e2e_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

const scribeVM = "guests/scribe"

// scribes are the two guests of a month, which both run testdata/scribe. Each verifies its own records, and stops at a fault.
// The test checks that they go on, and that neither has forgotten a record that was acknowledged.
type scribes struct {
	*month
	domainAt       string // the host of libvirt's domain
	ofVM, ofDomain int    // the latest record that each has verified
}

func startScribes(m *month) *scribes {
	s, l := &scribes{month: m, domainAt: elder}, m.libvirt
	l.define(l.create())
	l.start(s.domainAt)
	m.do(elder, "placement set guests/ --copies 2 --mode sync --failover auto")
	m.do(elder, "net create blue --subnet 10.20.0.0/24")
	for _, disk := range []string{"0", "1"} {
		m.do("b1", "volume create %s-%s --size 32M", scribeVM, disk)
	}
	at(m.t, m.sites, "b1", "vm", "create", scribeVM, "--volume", scribeVM+"-0", "--volume", scribeVM+"-1", "--restart", "anywhere",
		"--net", "blue", "--ip", scribeAddress, "--memory", "160M", "--kernel", l.dir+"/kernel", "--initrd", l.dir+"/initrd",
		"--append", "console=ttyS0 quiet no_timer_check")
	m.do("b1", "vm start %s", scribeVM)
	s.verify()
	return s
}

// verify waits until both guests have verified new records.
func (s *scribes) verify() {
	l := s.libvirt
	l.works(s.domainAt)
	s.ofDomain = s.advance("libvirt's guest", s.ofDomain, l.acknowledged())
	for _, site := range l.sites { // else the logs would grow for hours
		if err := os.Truncate(l.path(site, "run/guest/log"), 0); !os.IsNotExist(err) {
			check(s.t, err)
		}
	}
	var record int
	var err error
	if !(testkit.Wait{Limit: healPatience, Every: time.Second}).Holds(func() bool {
		record, err = s.listenToVM()
		return err == nil
	}) {
		s.t.Fatalf("the VM verifies no records: %v\n%s", err, s.do(elder, "vm info %s", scribeVM))
	}
	s.ofVM = s.advance("the VM's guest", s.ofVM, record)
}

func (s *scribes) advance(who string, before, now int) int {
	if now < before {
		s.t.Fatalf("%s is at record %d, after it had got as far as %d", who, now, before)
	}
	return now
}

// listenToVM returns the record that the VM has verified last, once its console has shown some.
func (s *scribes) listenToVM() (record int, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, 20*time.Second)
	defer cancel()
	vm, err := s.clients[elder].VM(ctx, scribeVM)
	if err != nil || vm.State != api.VMRunning {
		return 0, fmt.Errorf("it is %s: %v: %w", vm.State, err, scstore.ErrBusy)
	}
	console, err := s.clients[hostOf(vm.Host)].Console(ctx, scribeVM)
	if err != nil {
		return 0, err
	}
	context.AfterFunc(ctx, func() { _ = console.Close() }) // that ends the loop
	for lines, since := bufio.NewScanner(console), time.Now(); lines.Scan(); {
		if strings.Contains(lines.Text(), "FAULT") {
			s.t.Fatalf("the VM says: %s", lines.Text())
		}
		var twice int
		n, _ := fmt.Sscanf(lines.Text(), "verified %d %d", &record, &twice)
		if n == 2 && record == twice && time.Since(since) > 500*time.Millisecond { // a console begins with earlier lines
			return record, nil
		}
	}
	return 0, fmt.Errorf("its console is silent: %w", scstore.ErrBusy)
}

// step gives a random command that concerns a running guest.
func (s *scribes) step() {
	asked, to := s.someHost(), s.someHost()
	kinds := []string{"migrate the domain", "migrate the VM", "snapshot both", "drill", "drain"}
	kind := kinds[s.dice.IntN(len(kinds))]
	s.note("step %d: %s, asked at %s, with %s", s.stage, kind, asked, to)
	s.tally.add("guests: " + kind)
	switch kind {
	case "migrate the domain":
		s.libvirt.must(s.libvirt.migrate(s.domainAt))
		s.domainAt = opposite(s.domainAt)
	case "migrate the VM":
		if vm, err := s.clients[asked].VM(s.ctx, scribeVM); err != nil || vm.Host != placeOf(to) {
			s.do(asked, "vm migrate %s --to %s", scribeVM, placeOf(to))
		}
	case "snapshot both":
		s.do(asked, "vm snapshot %s@s", scribeVM)
		s.do(asked, "volume snapshot system@s data@s")
		s.do(asked, "vm rm %s@s", scribeVM)
		s.removeParts("system")
		s.removeParts("data")
	case "drill":
		s.do(asked, "vm drill %s --port 7000", scribeVM)
	case "drain":
		if to != s.domainAt { // a drain would wait for the domain
			s.disturbed("drain "+to, func() { s.drain(to, false) })
		}
	}
}

// end switches both guests off.
func (s *scribes) end() {
	s.verify()
	s.note("the VM has written %d records, and libvirt's guest %d", s.ofVM, s.ofDomain)
	s.libvirt.must(s.libvirt.virsh(s.domainAt, "destroy", "web"))
	s.do(elder, "vm stop %s --force", scribeVM)
}
