package lifecycle

import (
	"context"
	"maps"
	"os"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/compute/seed"
	"scstore/vmm"
)

// seedSuffix follows a machine's name in the name of its seed.
const seedSuffix = ".seed"

// seed creates the volume with the VM's seed, if it needs one. cloud-init does not run without
// it. Precondition: the VM has its disks and cards.
func (m *making) seed(ctx context.Context, content seed.Content) error {
	spec, err := m.spec(&record{VM: m.vm, group: m.group})
	if err != nil || !seed.Needed(m.req) && len(spec.Nets) == 0 {
		return err
	}
	content.SetCards(macsInGuestOrder(spec.Nets))
	f, size, err := content.Write()
	if err != nil {
		return err
	}
	defer f.Close()
	m.vm.Seed, err = m.fill(ctx, m.req.Name+seedSuffix, size, f)
	return err
}

// revisedSeed returns a seed with the keys and cards that a VM has now, or nil if its stored one has them.
// stored is nil if it has none. The stored seed is never rewritten: a crash could destroy the kernel on it.
func revisedSeed(stored *seed.Reader, vm *record, cards []vmm.Net) (*os.File, error) {
	content, err := seed.New(&api.CreateVM{Name: vm.Name}, vm.ID)
	if stored != nil {
		content, err = stored.Config()
	}
	if err != nil {
		return nil, err
	}
	// Earlier releases have listed the cards by name. That order alone must not make the guest another instance, which
	// gets new host keys. So it counts as unchanged, and the instance is named after it.
	if changed, err := maps.Clone(content).Revise(keysOf(&vm.VM), macsInGuestOrder(cards)); err != nil || !changed {
		return nil, err
	}
	if changed, err := content.Revise(keysOf(&vm.VM), macsOf(cards)); err != nil || !changed {
		return nil, err
	}
	content.SetCards(macsInGuestOrder(cards))
	f, _, err := content.Write()
	return f, err
}

// keysOf returns the SSH keys that a VM got after its creation.
func keysOf(vm *meta.VM) []string {
	return strings.FieldsFunc(vm.Keys, func(r rune) bool { return r == '\n' })
}

// openSeed opens the seed of a VM. The caller must call done.
func (p *processes) openSeed(ctx context.Context, id scstore.VolumeID) (r *seed.Reader, done func(), err error) {
	x, err := p.Disks.Open(ctx, exportOf(id))
	if err != nil {
		return nil, nil, err
	}
	done = func() { _ = x.Close() } // it was only read
	if r, err = seed.Open(x.File(ctx)); err != nil {
		done()
	}
	return r, done, err
}
