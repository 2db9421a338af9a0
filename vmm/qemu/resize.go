package qemu

import (
	"context"
	"fmt"

	"scstore/consensus/meta"
)

// ResizeDisk shows a guest that its disk has grown. An open NBD connection keeps the old size, so the
// disk gets a new one. QEMU then tells the guest.
func (h *Hypervisor) ResizeDisk(ctx context.Context, id meta.VMID, disk int, export string, sizeBytes int64) error {
	m := h.machine(id)
	drive := options{"path": peripheral + "/" + deviceID(nodeName(disk)), "property": "drive"}
	var old string // the node that the disk uses
	if err := m.command(ctx, "qom-get", drive, &old); err != nil {
		return err
	}
	node := fmt.Sprintf("%s-%d", nodeName(disk), sizeBytes)
	if old != node {
		_ = m.command(ctx, "blockdev-del", options{"node-name": node}, nil) // left by an attempt that was interrupted
		if err := m.command(ctx, "blockdev-add", h.export(node, export, false), nil); err != nil {
			return err
		}
		drive["value"] = node
		if err := m.command(ctx, "qom-set", drive, nil); err != nil {
			return err
		}
	}
	if err := m.command(ctx, "block_resize", options{"node-name": node, "size": sizeBytes}, nil); err != nil || old == node {
		return err
	}
	return m.command(ctx, "blockdev-del", options{"node-name": old}, nil)
}
