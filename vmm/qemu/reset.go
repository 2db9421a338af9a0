package qemu

import (
	"bufio"
	"encoding/json"
	"os"
	"strings"
)

const (
	eventsName = "events.sock" // a second monitor, which stays connected
	// resetName is a file that says that the guest has booted again since specName was written.
	resetName = "reset"
)

// watchResets notes each reset of a guest, until the returned function is called. Processes of earlier releases cannot be
// watched, and a reset is missed while this host does not run.
func (h *Hypervisor) watchResets(m *machine) (stop func()) {
	conn, err := m.dial(eventsName)
	if err != nil {
		return func() {}
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			var message struct {
				QMP   json.RawMessage // the greeting
				Event string
			}
			err := json.Unmarshal(lines.Bytes(), &message)
			if message.QMP != nil {
				err = session{out: conn}.send("qmp_capabilities", nil)
			} else if message.Event == "RESET" {
				err = m.write(resetName, strings.NewReader(""))
			}
			if err != nil {
				h.o.Logger.Debug("a reboot of a guest may be missed", "err", err)
			}
		}
	}()
	return func() {
		_ = conn.Close() // nothing is buffered
		<-ended
	}
}

func (m *machine) wasReset() bool {
	_, err := os.Stat(m.dir.Path(resetName))
	return err == nil
}
