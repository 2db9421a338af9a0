package qemu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"scstore/vmm"
)

// connecting calls create, which gives a process its cards, and connects them with their ports. The links are made
// twice. If scstore is killed as soon as QEMU has a card, its next run finds the first link; nothing else would make
// one for a process that already runs. The second link tells a port that it can connect now.
func (h *Hypervisor) connecting(m *machine, cards []vmm.Net, create func() error) error {
	if h.o.ServeDisks == nil { // an unconfined process listens at the port's own path
		return create()
	}
	if err := m.linkCards(cards); err != nil {
		return err
	}
	if err := create(); err != nil {
		return err
	}
	return m.linkCards(cards)
}

// linkCards makes the path of each card's port lead to the card's socket, which a confined process has in its folder.
// Like a socket, the link stays when the process has ended.
func (m *machine) linkCards(cards []vmm.Net) error {
	for _, n := range cards {
		if n.Socket == "" {
			continue
		}
		if err := os.Remove(n.Socket); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if err := os.Symlink(m.dir.Path(filepath.Base(n.Socket)), n.Socket); err != nil {
			return fmt.Errorf("connect a network card: %w", err)
		}
	}
	return nil
}
