package libvirt

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"scstore/internal/storage/guests"
)

// libvirt tells the hook neither which file it restores, nor when that was saved. But it saves the XML of the running
// domain with the memory. So each run gets a mark in the metadata of that XML, which the hook sees when the run ends, and
// again when its memory is restored. The domain's definition is not changed.

const (
	markNamespace = "urn:scstore:libvirt"
	managedSaves  = "/var/lib/libvirt/qemu/save"
)

// mark gives the run of a domain its mark, unless it has that.
func mark(ctx context.Context, p guests.Process, d Domain) error {
	id := fmt.Sprintf("%s-%d", p.Birth, p.PID)
	if d.Run.ID == id {
		return nil
	}
	_, err := virsh(ctx, p, "metadata", p.UUID, markNamespace, "--live", "--key", "scstore", "--set", "<scstore-run id='"+id+"'/>")
	return err
}

// Remarked returns the XML with which a restored domain runs; nil if that stays as it is. The new run gets a new mark
// at once, or its end would be taken for that of the saved run.
func (d Domain) Remarked(text []byte) []byte {
	old := []byte(`scstore-run xmlns:scstore="` + markNamespace + `" id="` + d.Run.ID + `"`)
	if d.Run.ID == "" || !bytes.Contains(text, old) {
		return nil
	}
	return bytes.Replace(text, old, []byte(`scstore-run xmlns:scstore="`+markNamespace+`" id="`+rand.Text()+`"`), 1)
}

// ManagedSave identifies the file of virsh managedsave, for a run that has got no mark. It is empty without that file.
func (d Domain) ManagedSave() string {
	info, err := os.Stat(filepath.Join(managedSaves, d.Name+".save"))
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%d-%d", info.ModTime().UnixNano(), info.Size())
}

// ReasonVariable is the environment variable in which the hook's script passes on why a domain has ended.
const ReasonVariable = "SCSTORE_SHUTOFF_REASON"

// Unsaved reports whether such a reason rules out that the memory was saved. libvirt before 10.5 gives none.
func Unsaved(reason string) bool {
	return !slices.Contains([]string{"", "-", "unknown", "saved"}, reason)
}
