package folder

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control/health"
	"scstore/internal/control/problem"
	"scstore/internal/storage/mount"
	kept "scstore/internal/storage/replica/facts"
	"scstore/internal/storage/volumes"
)

// Check is the examination of a store that is not in use. CheckFiles begins it.
type Check struct {
	findings []api.Finding
	stored   volumes.Stored
}

// Examine verifies all data of the open store, and returns the report.
func (c *Check) Examine(ctx context.Context, f *Folder, blocks *block.Store, rebuilt bool, progress func(done, total int64)) (api.Report, error) {
	store, stored := f.Examined(blocks), c.stored.List()
	store.Saved = func() map[scstore.VolumeID]string { return volumes.SavedNames(f.path, f.log) }
	report, err := store.Examine(ctx, func() ([]health.Volume, error) { return stored, nil }, progress)
	if err != nil {
		return api.Report{}, disk.Explain(err)
	}
	replicas, err := checkReplicas(ctx, store, stored)
	if err != nil {
		return api.Report{}, disk.Explain(err)
	}
	report.Findings = slices.Concat(c.findings, replicas, report.Findings, problem.Findings(store.Problems("")))
	if rebuilt {
		report.Findings = append(report.Findings, api.Finding{
			Severity: api.SeverityInfo, Subject: indexName, Message: "the index was rebuilt from the segments",
		})
	}
	return report, nil
}

// Unopened returns the report of a store that cannot be opened, if the reason is the folder's content.
func (c *Check) Unopened(path string, err error) (api.Report, error) {
	r := api.Report{Findings: c.findings}
	err = disk.Explain(err)
	if errors.Is(err, scstore.ErrCorrupt) || errors.Is(err, scstore.ErrPoisoned) || errors.Is(err, scstore.ErrInvalid) && len(r.Findings) > 0 {
		r.Findings = append(r.Findings, findingOf(api.SeverityError, path, err))
		return r, nil
	}
	return api.Report{}, err
}

// findingOf turns an error about a file into a finding.
func findingOf(severity api.Severity, path string, err error) api.Finding {
	f := api.Finding{Severity: severity, Subject: path, Path: path, Message: err.Error()}
	if hint, ok := errors.AsType[*scstore.HintError](err); ok {
		f.Hint = hint.Hint
	}
	return f
}

// mended is the hint for a file that has a second copy or can be rebuilt from others.
const mended = "no action is needed: the next start rebuilds the index"

// CheckFiles examines the files of a folder except the segments, without changing them, and
// reads the records in the folder's log. If the folder is not a store, or is in use, it
// finds nothing.
func CheckFiles(ctx context.Context, dir string) (c Check) {
	segments, err := disk.OpenDir(filepath.Join(dir, segmentsName))
	if err != nil {
		return c // Open reports it
	}
	// A host changes these files. Without the lock's file there is no host, and none is created here.
	lock := flock.New(filepath.Join(dir, lockName), flock.SetFlag(os.O_RDONLY))
	if free, err := lock.TryLock(); err == nil && !free {
		return c // Open reports it
	}
	defer lock.Close()
	add := func(healed bool, path string, err error) {
		switch {
		case err == nil:
		case healed:
			f := findingOf(api.SeverityWarning, path, err)
			f.Hint = mended
			c.findings = append(c.findings, f)
		default:
			c.findings = append(c.findings, findingOf(api.SeverityError, path, disk.Explain(err)))
		}
	}
	lost := func(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, scstore.ErrCorrupt) }
	id, known := block.Identify(segments)
	m, err := readMark(dir)
	if err == nil || known == nil { // else Open reports it
		add(lost(err), filepath.Join(dir, markName), err)
	}
	if super := block.CheckSuperblock(segments); known == nil {
		add(lost(super), filepath.Join(dir, segmentsName, "store"), super)
	}
	add(false, dir, mount.Check(dir))
	if begun, err := cluster.Exists(dir); known != nil || err != nil || !begun && !m.Opened {
		return c
	}
	for _, f := range cluster.Check(ctx, dir, id, c.stored.Add) {
		add(f.Healed, f.Path, f.Err)
	}
	return c
}

// checkReplicas examines a host's facts about its volumes.
func checkReplicas(ctx context.Context, store health.Store, stored []health.Volume) (findings []api.Finding, err error) {
	list, err := kept.Check(ctx, filepath.Join(store.Dir, Replicas), store.Here, store.Blocks)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	names := store.Names(stored)
	for _, f := range list {
		severity := api.SeverityError
		if f.Healed {
			severity = api.SeverityWarning
		}
		finding := api.Finding{Severity: severity, Subject: f.Path, Path: f.Path, Message: f.Message, Hint: f.Hint}
		if !f.Volume.IsZero() {
			finding.Subject, finding.Volume, finding.VolumeID = cmp.Or(names[f.Volume], f.Volume.String()), names[f.Volume], f.Volume.String()
		}
		findings = append(findings, finding)
	}
	return findings, nil
}
