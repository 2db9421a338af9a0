package archive

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/backup/target"
)

// A large backup records from time to time how far it has come, so that an interruption costs only its last packs.
//
// It stores the index of its unfinished run in a pack, and once all packs up to that one have arrived, it names that
// index in a register, the draft. A later writer of the same moment adopts those packs. It cannot go on under the same id,
// because a copy of the cluster might do so too, and both would store other bytes under the same names. So it is a new
// attempt whose parent is the interrupted one, which keeps I3 true. A draft protects nothing from pruners: the writer
// confirms the adopted packs like its own (I4).

const (
	// A backup that has a parent makes drafts only if it has to read at least minDraftBytes.
	minDraftBytes = 32 << 20
	// Between two drafts lie minDraftPacks, or a share of the run so far, since each draft lists all its packs.
	minDraftPacks, draftShare = 2, 64
	draftsAtOnce              = 4
)

// Draft is an unfinished backup. It is stored as JSON, so the names of its fields there must not change.
type Draft struct {
	Manifest Manifest `json:"manifest"` // with all disks, but without their content
	Backup   Backup   `json:"backup"`   // without a sum
	Parent   Backup   `json:"parent,omitzero"`
	// Attempts have stored its packs. The last one is that of Backup.
	Attempts []ID `json:"attempts"`
	// Written has the first disks. The last run of the last one has only the blocks before Next.
	Written []Disk             `json:"written"`
	Next    scstore.BlockIndex `json:"next"`
	Avoided []string           `json:"avoided,omitempty"` // the damage that its writer has known
}

func draftName(series SeriesID) string { return series.in(ledgerFolder) + "draft" }

func (d *Draft) valid(series SeriesID) bool {
	n := len(d.Written)
	return d.Backup.Series == series && n > 0 && n <= len(d.Manifest.Disks) && len(d.Written[n-1].Runs) > 0 && all(d.Written, func(d Disk) bool { return d.valid() })
}

// Draft returns the last draft of a series, which may be outdated. It returns nil if there is none, or if its writer has
// known other damage than the caller does. Errors: those of the store and of Check.
func (a *Archive) Draft(ctx context.Context, series SeriesID, damaged []string) (*Draft, error) {
	d, found, err := readRegister[Draft](ctx, a, draftName(series))
	if found && d.valid(series) && slices.Equal(d.Avoided, damaged) {
		return &d, nil
	} else if isDamage(err) {
		err = nil
	}
	return nil, err
}

// Drafted says of what the last draft of a series is; nil if there is none. Errors: those of the store and of Check.
func (a *Archive) Drafted(ctx context.Context, series SeriesID) (*Label, error) {
	d, found, err := readRegister[Draft](ctx, a, draftName(series))
	if found {
		return &d.Manifest.Label, nil
	} else if isDamage(err) {
		err = nil
	}
	return nil, err
}

// drafter stores the drafts of one writer.
type drafter struct {
	writer    *Writer
	template  Draft
	announced bool
	lastPacks uint32 // the packs that the last draft needs

	storing errgroup.Group
	// keptPacks counts the packs that a draft at the target may need. It is valid once storing has ended.
	keptPacks uint32
}

func (d *drafter) begin(inputs []Input) {
	w := d.writer
	d.storing.SetLimit(draftsAtOnce)
	d.template = Draft{Manifest: w.manifest, Backup: w.manifest.Backup, Attempts: []ID{w.ID()}, Avoided: w.o.Damaged}
	for _, in := range inputs {
		d.template.Manifest.Disks = append(d.template.Manifest.Disks, in.Disk)
	}
	if w.o.Label.Kind == KindBase {
		d.template.Avoided = w.o.DamagedBases
	}
	if w.o.Parent != nil {
		d.template.Parent = w.o.Parent.Backup
	}
	if w.o.Draft != nil {
		d.template.Attempts = append(slices.Clone(w.o.Draft.Attempts), w.ID())
	}
}

// due reports whether the open pack should end with a draft. It leaves room in that pack for the index.
func (d *drafter) due(run *runWriter) bool {
	w, p := d.writer, d.writer.packer
	if w.o.Drafting == nil {
		return false
	} else if w.archive.o.EagerDrafts {
		return true
	}
	isLarge := w.o.Parent == nil || w.progress.total >= minDraftBytes
	distance := max(minDraftPacks, (len(run.inherited)+len(p.closed))/draftShare)
	return isLarge && len(p.content) >= packBytes*3/4 && int(p.open.Index+1-d.lastPacks) >= distance
}

// announce comes before the first draft, also before that of a base. Its packs will outlast a failure, so the caller has to
// remember them, and a removal has to find them by the name of the backup.
func (d *drafter) announce(ctx context.Context) error {
	if d.announced {
		return nil
	}
	d.announced = true
	if err := d.writer.o.Drafting(ctx); err != nil {
		return err
	}
	return d.writer.makeFindable(ctx)
}

// save makes a draft if one is due. disk has the runs beneath the unfinished one, which ends before the block next.
func (d *drafter) save(ctx context.Context, disk Disk, run *runWriter, next scstore.BlockIndex) error {
	w := d.writer
	if !d.due(run) {
		return nil
	}
	unfinished, err := run.storeIndex(ctx)
	if err != nil {
		return err
	} else if err := w.packer.close(ctx); err != nil {
		return err
	} else if err := d.announce(ctx); err != nil {
		return err
	}
	disk.Runs = append(slices.Clone(disk.Runs), unfinished)
	draft, packs := d.template, w.packer.open.Index
	draft.Written, draft.Next = append(slices.Clone(w.manifest.Disks), disk), next
	d.lastPacks = packs
	sealed, err := sealRegister(w.archive, draftName(w.o.Series), draft)
	if err != nil {
		return err
	}

	needed, following := w.packer.nextConvoy()
	following.Add(1) // so the drafts are stored in their order
	d.storing.Go(func() error {
		defer following.Done()
		if needed.Wait(); needed.failed.Load() {
			following.failed.Store(true)
			return nil
		}
		d.keptPacks = packs
		return w.archive.store.Put(target.Urgent(ctx), draftName(w.o.Series), sealed, time.Time{})
	})
	return nil
}

// wait returns when no draft is on its way. One that has failed only makes an interruption cost more.
func (d *drafter) wait() { _ = d.storing.Wait() }

// discard follows the commit. A draft that stays is harmless, since writers check whether it fits.
func (d *drafter) discard(ctx context.Context) {
	if w := d.writer; d.keptPacks > 0 || w.o.Draft != nil {
		ctx, cancel := context.WithTimeout(ctx, abandonTimeout)
		defer cancel()
		_ = w.archive.removeAll(ctx, draftName(w.o.Series), draftName(w.o.Series)) // as above
	}
}
