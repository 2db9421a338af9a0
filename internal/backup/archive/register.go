package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// maxRegisterBytes limits a register, compressed or not. A checkpoint of half a million backups fits.
const maxRegisterBytes = 96 << 20

// A register is a small object that is overwritten, and has a name that every reader can work out. So it is read without
// a listing, and tells what a listing would have to show. It is one frame of JSON that is bound to its name. No restore
// depends on a register.

// readRegister returns the content of a register, and false if there is none. Errors: a *DamageError; those of the store and
// of Check.
func readRegister[T any](ctx context.Context, a *Archive, name string) (value T, found bool, err error) {
	value, found, err = peekRegister[T](ctx, a, name)
	if found || err != nil {
		return value, found, err
	}
	// Everything is missing from a target that is away. It may have returned before the check, so the question is repeated.
	if err := a.Check(ctx); err != nil {
		return value, false, err
	}
	return peekRegister[T](ctx, a, name)
}

// peekRegister is readRegister for a caller who learns in another way that the target is not away.
func peekRegister[T any](ctx context.Context, a *Archive, name string) (value T, found bool, err error) {
	sealed, err := a.store.Get(ctx, target.Object{Name: name}, 0, maxRegisterBytes)
	if errors.Is(err, scstore.ErrNotFound) {
		return value, false, nil
	} else if err != nil {
		return value, false, err
	}
	plain, opened := a.keys.openWith(registerDecoder(), sealed, name)
	if !opened || json.Unmarshal(plain, &value) != nil {
		return *new(T), false, &DamageError{Object: name}
	}
	return value, true, nil
}

// sealRegister returns the bytes of a register. Errors: ErrNoSpace.
func sealRegister[T any](a *Archive, name string, value T) ([]byte, error) {
	plain, err := json.Marshal(value)
	if err != nil || len(plain) > maxRegisterBytes/2 {
		return nil, fmt.Errorf("object %s would be too large: %w", name, scstore.ErrNoSpace)
	}
	return a.keys.seal(plain, name), nil
}

// writeRegister replaces a register. Errors: ErrNoSpace; those of the store.
func writeRegister[T any](ctx context.Context, a *Archive, name string, value T) error {
	sealed, err := sealRegister(a, name, value)
	if err != nil {
		return err
	}
	return a.store.Put(ctx, name, sealed, time.Time{})
}

// removeAll deletes all versions of the objects with some names, which have a common prefix.
func (a *Archive) removeAll(ctx context.Context, prefix string, names ...string) error {
	objects, err := a.store.List(ctx, prefix)
	objects = slices.DeleteFunc(objects, func(o target.Object) bool { return !slices.Contains(names, o.Name) })
	if err == nil && len(objects) > 0 {
		_, err = a.store.Remove(ctx, objects)
	}
	return err
}

// isDamage reports whether an error is a *DamageError.
func isDamage(err error) bool {
	_, is := errors.AsType[*DamageError](err)
	return is
}
