// Package systemd asks the service manager about the service that this process belongs to, and uses its descriptor store.
package systemd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// answerTime is how long systemd has to answer.
const answerTime = 5 * time.Second

// Service is a service of systemd. The zero value is none, and never restarts or stops.
type Service struct {
	name    string
	manager string // the flag of systemctl that selects it
}

// Own returns the service of this process.
func Own() Service {
	if os.Getenv("INVOCATION_ID") == "" {
		return Service{}
	}
	groups, _ := os.ReadFile("/proc/self/cgroup") // without it no service is found
	return serviceOf(string(groups))
}

// serviceOf finds a service in a list of control groups, as cgroups(7) describes it.
func serviceOf(groups string) Service {
	for line := range strings.Lines(groups) {
		name := path.Base(strings.TrimSpace(line))
		if !strings.HasSuffix(name, ".service") || !strings.HasPrefix(line, "0::") && !strings.Contains(line, ":name=systemd:") {
			continue
		}
		if strings.Contains(line, "/user@") {
			return Service{name, "--user"}
		}
		return Service{name, "--system"}
	}
	return Service{}
}

// ask returns the words that systemctl prints about the service.
func (s Service) ask(args ...string) ([]string, error) {
	if s.name == "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), answerTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, "systemctl", append(args, s.manager, "--", s.name)...).Output()
	if err != nil {
		return nil, fmt.Errorf("systemctl %s: %w", args[0], err)
	}
	return strings.Fields(string(out)), nil
}

// Restarts reports whether systemd will start the service again after the present stop. The signal is the same either way.
func (s Service) Restarts() (bool, error) {
	job, err := s.ask("list-jobs", "--no-legend", "--full")         // its id, unit, type and state
	if os.Getenv("SYSTEMD_EXEC_PID") != strconv.Itoa(os.Getpid()) { // it may have been started by hand, inside some service
		err = nil
	}
	return len(job) > 2 && (job[2] == "restart" || job[2] == "start"), err
}

// Stopped reports whether it is known that the service does not run, and that systemd is not about to start it.
func (s Service) Stopped() bool {
	values, _ := s.ask("show", "--value", "--property=ActiveState,Job") // there are none after an error
	return len(values) == 1 && (values[0] == "inactive" || values[0] == "failed")
}

// Store is the descriptor store of the service, which sd_notify(3) describes. Without systemd it does nothing.
type Store struct{}

// Deposit stores a descriptor. systemd is told not to poll it, which would wake systemd at each event.
func (Store) Deposit(name string, fd int) error {
	return notify("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, syscall.UnixRights(fd))
}

// Withdraw closes the stored descriptors with a name.
func (Store) Withdraw(name string) error { return notify("FDSTOREREMOVE=1\nFDNAME="+name, nil) }

// notify is go-systemd's SdNotify with descriptors, which that library cannot send.
func notify(state string, rights []byte) error {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return nil
	}
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(socket)
	return syscall.Sendmsg(socket, []byte(state), rights, &syscall.SockaddrUnix{Name: address}, syscall.MSG_DONTWAIT)
}
