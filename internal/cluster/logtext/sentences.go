package logtext

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// shortIDDigits is how much of its id follows the name of a volume. It tells apart volumes that have had the same name.
const shortIDDigits = 8

// description describes one operation, and collects the volumes that it mentions.
type description struct {
	*names
	mentioned []scstore.VolumeID
}

func (d *description) mention(ids ...scstore.VolumeID) {
	for _, id := range ids {
		if !id.IsZero() && id != scstore.RootFolder && !slices.Contains(d.mentioned, id) {
			d.mentioned = append(d.mentioned, id)
		}
	}
}

func (d *description) volume(id scstore.VolumeID) string {
	d.mention(id)
	name := d.volumes[id]
	switch {
	case id == scstore.RootFolder:
		return "/"
	case name == "":
		return id.String()
	}
	return fmt.Sprintf("%s (%.*s)", word(name), shortIDDigits, id.String())
}

// operation returns a sentence for the operations that decide who writes a volume and who has its data. For any other,
// it returns the name and the fields.
func (d *description) operation(op meta.Op) string {
	for _, describe := range []func(meta.Op) string{d.ofOwners, d.ofCopies, d.ofNames} {
		if text := describe(op); text != "" {
			return text
		}
	}
	name, fields := words(reflect.TypeOf(op).Name()), d.fields(reflect.ValueOf(op))
	if fields == "" {
		return name
	}
	return name + ": " + fields
}

func (d *description) ofOwners(op meta.Op) string {
	switch op := op.(type) {
	case meta.OpenFence:
		return fmt.Sprintf("host %s gets the right to write %s", d.host(op.Holder), d.volume(op.ID))
	case meta.CommitEpoch:
		return fmt.Sprintf("the owner of %s commits position %s", d.volume(op.ID), scstore.Position{Fence: op.Fence, Epoch: op.Epoch})
	case meta.SealMoment:
		return "these positions are from one moment: " + d.value("", reflect.ValueOf(op.Volumes))
	case meta.Renew:
		return fmt.Sprintf("host %s renews its leases (renewal %d)", d.host(op.Disk), op.N)
	case meta.Intent:
		return fmt.Sprintf("host %s announces hand-off %s of %s to host %s", d.host(op.From), op.ID, d.value("", reflect.ValueOf(op.Volumes)), d.host(op.To))
	case meta.Revoke:
		return fmt.Sprintf("a promote revokes fence %d of %s", op.Fence, d.volume(op.ID))
	case meta.TakeOverIf:
		return d.ofOwners(op.TakeOver)
	case meta.TakeOver:
		return fmt.Sprintf("a takeover revokes fence %d of %s, because its owner's renewal %d has run out", op.Fence, d.volume(op.ID), op.N)
	case meta.Promote:
		return fmt.Sprintf("host %s becomes the owner of %s with fence %d, from position %s; %d committed epochs are lost",
			d.host(op.Holder), d.volume(op.ID), op.Fence, op.Position, op.Loss.Epochs)
	case meta.Succeed:
		loss := fmt.Sprintf("the writes of at most %d s", op.Loss.Seconds)
		if op.Lossless {
			loss = "no flushed write"
		}
		return fmt.Sprintf("%s; this takeover at %s loses %s", d.ofOwners(op.Promote), date(time.UnixMilli(op.TakenAtMs)), loss)
	}
	return ""
}

func (d *description) ofCopies(op meta.Op) string {
	switch op := op.(type) {
	case meta.Ack:
		if len(op.Items) == 0 {
			return fmt.Sprintf("host %s reports no new positions", d.host(op.Disk))
		}
		item, what := op.Items[0], "the block index"
		if item.Complete {
			what = "all data"
		}
		return fmt.Sprintf("host %s has %s of %s at position %s", d.host(op.Disk), what, d.volume(item.ID), item.Position)
	case meta.Complete:
		return fmt.Sprintf("host %s has all data of %s at position %s", d.host(op.Disk), d.volume(op.ID), op.Position)
	case meta.Release:
		if op.Position == (scstore.Position{}) {
			return fmt.Sprintf("host %s gives up its copy of %s", d.host(op.Disk), d.volume(op.ID))
		}
		verb := "gives up"
		if op.Lost {
			verb = "has lost or dropped"
		}
		return fmt.Sprintf("host %s %s position %s of %s", d.host(op.Disk), verb, op.Position, d.volume(op.ID))
	case meta.SyncDisk:
		verb := "leaves"
		if op.Synced {
			verb = "joins"
		}
		return fmt.Sprintf("host %s %s the in-sync set of %s", d.host(op.Disk), verb, d.volume(op.ID))
	case meta.JoinInSync:
		return fmt.Sprintf("site %s joins the in-sync set of %s", word(string(op.Site)), d.volume(op.ID))
	case meta.LeaveInSync:
		return fmt.Sprintf("site %s leaves the in-sync set of %s", word(string(op.Site)), d.volume(op.ID))
	case meta.BoundLag:
		if op.WithinMs == 0 {
			return fmt.Sprintf("the owner of %s withdraws its bound on the lag of host %s", d.volume(op.ID), d.host(op.Disk))
		}
		return fmt.Sprintf("the owner of %s promises that host %s lags by at most %s", d.volume(op.ID), d.host(op.Disk), time.Duration(op.WithinMs)*time.Millisecond)
	}
	return ""
}

func (d *description) ofNames(op meta.Op) string {
	switch op := op.(type) {
	case meta.Make:
		d.mention(op.Inode.ID)
		return fmt.Sprintf("give %s the name %s at %s", op.Inode.ID, word(d.pathOf(op.Folder, op.Name)), date(time.Unix(0, op.AtNs)))
	case meta.Unlink:
		d.mention(op.ID)
		return fmt.Sprintf("remove the name %s at %s", word(d.pathOf(op.Folder, op.Name)), date(time.Unix(0, op.AtNs)))
	case meta.Purge:
		return fmt.Sprintf("purge %s, which has been in the trash since %s", d.volume(op.ID), date(time.UnixMilli(op.AtMs)))
	case meta.TakeFromTrash:
		return fmt.Sprintf("bring back %s, which has been in the trash since %s", d.volume(op.ID), date(time.UnixMilli(op.AtMs)))
	case meta.DropPoints:
		return fmt.Sprintf("drop the restore points of %s from %s", d.volume(op.ID), d.value("AtMs", reflect.ValueOf(op.AtMs)))
	case meta.Rename:
		to := d.pathOf(op.ToFolder, op.ToName)
		d.mention(d.bearers[to]...)
		return fmt.Sprintf("rename %s to %s at %s", word(d.pathOf(op.Folder, op.Name)), word(to), date(time.Unix(0, op.AtNs)))
	}
	return ""
}

func date(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
