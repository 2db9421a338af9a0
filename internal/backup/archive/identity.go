package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// Landmark returns the name of the object by which a cluster recognizes its target. identity may be empty.
func Landmark(key Key, identity string) string { return key.derive().landmark(identity) }

func (k keys) landmark(identity string) string {
	if identity == "" {
		return k.formatName()
	}
	return formatFolder + "id-" + encodeName([8]byte(k.hide("identity", identity)))
}

// Identify stores the object that tells this target from others with the same key, such as a second disk at the same
// mount point. A copy of the target has it too.
func (a *Archive) Identify(ctx context.Context, identity string) error {
	return a.store.Put(ctx, a.keys.landmark(identity), nil, time.Time{})
}

// Check returns nil if the target has this archive. Errors: target.ErrAway, ErrVersion; ErrDenied for another key.
func (a *Archive) Check(ctx context.Context) error {
	landmark := a.keys.landmark(a.o.Identity)
	if _, err := a.store.Get(ctx, target.Object{Name: landmark}, 0, 1); !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	list, err := a.store.List(ctx, formatFolder)
	if err != nil {
		return err
	} else if slices.ContainsFunc(list, func(o target.Object) bool { return o.Name == landmark && o.Version != "" }) {
		return nil // a delete marker hides it
	}
	err = target.ErrAway
	for _, o := range list {
		switch parts := formatPattern.FindStringSubmatch(o.Name); {
		case o.Name == a.keys.formatName():
			return target.ErrAway
		case parts == nil:
		case parts[1] != formatVersion:
			err = fmt.Errorf("its backups have format %s: %w", parts[1], scstore.ErrVersion)
		default:
			err = scstore.Hint(fmt.Errorf("wrong key: the target was made with key %s, and this is key %s: %w", parts[2], a.keys.id(), scstore.ErrDenied),
				"use the key file with which the target was first added")
		}
	}
	return err
}

// Create begins an archive at a target for which Check has returned target.ErrAway. If only the object that names the key was
// lost, a manifest proves whether this is that key. Errors: ErrDenied.
func (a *Archive) Create(ctx context.Context) error {
	all, err := a.AllSeries(ctx)
	if err != nil {
		return err
	}
	var unreadable error
	for _, series := range all {
		list, err := a.listedBackups(ctx, series)
		if err != nil {
			return err
		} else if len(list) == 0 {
			continue
		}
		if _, unreadable = a.Manifest(ctx, list[0]); unreadable == nil {
			break
		}
	}
	if errors.Is(unreadable, scstore.ErrCorrupt) {
		return fmt.Errorf("wrong key: it opens none of the backups that are there: %w", scstore.ErrDenied)
	} else if unreadable != nil {
		return unreadable
	}
	return a.store.Put(ctx, a.keys.formatName(), nil, time.Time{})
}
