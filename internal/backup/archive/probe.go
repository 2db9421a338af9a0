package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// reorderWindow is more than the second within which Backblaze B2 may take two uploads of one name in either order, as its guide
// to the S3 API says under "Successive Calls".
const reorderWindow = 1100 * time.Millisecond

var errStaleRead = fmt.Errorf("an object that was just written is read with other content, as if a cache were in between: %w",
	scstore.ErrInvalid)

// Probe writes an object, finds it, reads a part of it, overwrites it and deletes it. It returns the target's time of the
// object. Errors: ErrInvalid if the target does not behave as backups need it; those of the store.
func (a *Archive) Probe(ctx context.Context) (storedAt time.Time, _ error) {
	name := probeFolder + rand.Text()
	if err := a.writeAndRead(ctx, name, "first"); err != nil {
		return storedAt, err
	}
	err := a.writeAndRead(ctx, name, "second")
	if errors.Is(err, errStaleRead) {
		select {
		case <-time.After(reorderWindow):
		case <-ctx.Done():
		}
		err = a.writeAndRead(ctx, name, "third")
	}
	if err != nil {
		return storedAt, err
	}
	list, err := a.store.List(ctx, name)
	if err != nil {
		return storedAt, fmt.Errorf("list objects: %w", err)
	} else if len(list) == 0 {
		return storedAt, fmt.Errorf("a new object is not listed at once: %w", scstore.ErrInvalid)
	} else if _, err := a.store.Get(ctx, list[0], 0, 1); errors.Is(err, scstore.ErrDenied) {
		err = fmt.Errorf("read a version of an object: %w", err)
		return storedAt, scstore.Hint(err, "allow the credentials s3:GetObjectVersion, which a restore needs after an attack")
	} else if _, err := a.store.Remove(ctx, list); err != nil {
		return storedAt, fmt.Errorf("delete an object: %w", err)
	}
	return list[0].Modified, nil
}

func (a *Archive) writeAndRead(ctx context.Context, name, text string) error {
	content := text + " " + name
	if err := a.store.Put(ctx, name, []byte(content), time.Time{}); err != nil {
		return fmt.Errorf("write an object: %w", err)
	}
	got, err := a.store.Get(ctx, target.Object{Name: name}, 1, int64(len(content)))
	if err != nil {
		return fmt.Errorf("read an object: %w", err)
	} else if string(got) != content[1:] {
		return errStaleRead
	}
	return nil
}

// ProbeLock checks that a lock can be extended, and that the target refuses to delete a locked object, since some servers
// accept a lock and ignore it. The empty object stays until the next probe. Errors: ErrInvalid; those of the store.
func (a *Archive) ProbeLock(ctx context.Context, now time.Time) error {
	const period = 20 * time.Minute // more than the difference between clocks that S3 allows
	name := probeFolder + "lock"
	if err := a.store.Put(ctx, name, nil, now.Add(period)); err != nil {
		return fmt.Errorf("write a locked object: %w", err)
	} else if err := a.store.Lock(ctx, target.Object{Name: name}, now.Add(period+time.Minute)); err != nil {
		return fmt.Errorf("extend the lock of an object: %w", err)
	} else if err := a.removeAll(ctx, name, name); err != nil {
		return fmt.Errorf("try to delete a locked object: %w", err)
	}
	versions, err := a.store.List(ctx, name)
	if err == nil && len(versions) == 0 {
		return fmt.Errorf("the server has deleted a locked object: %w", scstore.ErrInvalid)
	}
	return err
}
