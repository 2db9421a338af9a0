package backup

import (
	"slices"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control/controltest"
)

// vmOf returns the definition of the VM m with some disks.
func (f *following) vmOf(disks ...string) meta.VM {
	vm := meta.VM{
		ID: meta.VMID{1}, Name: "m", CPUs: 1, CPUModel: "qemu64", MemoryBytes: 1 << 30,
		Restart: meta.RestartNo, Wanted: meta.VMStopped, CreatedAtMs: 1,
	}
	for _, name := range disks {
		id, _ := f.named(name)
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: id})
	}
	return vm
}

// manifests returns the names of the manifests at the target.
func (f *following) manifests() []string {
	f.target.mu.Lock()
	defer f.target.mu.Unlock()
	return f.target.names("backups/")
}

func TestRetention_ThePolicyOfOneDiskNeverExpiresTheBackupsOfAnother(t *testing.T) {
	for detached, left := range map[string]string{"os": "data", "data": "os"} {
		follow(t, time.Minute, func(f *following) {
			f.create("os", false)
			f.create("data", false)
			f.must(simGroup, meta.CreateVM{VM: f.vmOf("os", "data")})
			for name, keep := range map[string]time.Duration{"os": 5 * time.Minute, "data": 24 * time.Hour} {
				own := api.BackupPolicy{Name: name, Target: simTarget, KeepMs: keep.Milliseconds(), EveryMs: time.Minute.Milliseconds()}
				if _, err := f.process.SetBackupPolicy(t.Context(), api.SetBackupPolicy{BackupPolicy: own}); err != nil {
					t.Fatal(err)
				}
			}
			writeFor := func(name string, minutes uint64) {
				for i := range minutes {
					f.writeTo(name, 10+i)
					controltest.Pass(time.Minute)
				}
			}
			writeFor("data", 3)
			before := f.manifests()
			f.must(simGroup, meta.ChangeVM{VM: f.vmOf(left)})
			writeFor("os", 30)

			after := f.manifests()
			for _, name := range before {
				if !slices.Contains(after, name) {
					t.Errorf("after %s was detached, the backup %s is gone", detached, name)
				}
			}
			if added := len(after) - len(before); added < 3 || added > 15 {
				t.Errorf("after %s was detached, %d of 30 later backups are left", detached, added)
			}
		})
	}
}
