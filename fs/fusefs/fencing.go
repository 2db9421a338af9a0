package fusefs

import (
	"context"
	"reflect"
)

// The two methods that FencedFile adds to SharedFile.
type (
	fenceTeller interface{ Fenced() error }
	pageWriter  interface {
		WriteBack(ctx context.Context, p []byte, off int64) error
	}
)

// methodOf returns a file as one that has a method of FencedFile. In release 0.4 SharedFile had these methods, so a wrapper that
// embeds that interface got them from the file inside. Go no longer promotes them, and the wrapper would compile and lose its fencing
// without a word. So the file inside is looked for here.
func methodOf[T any](f File) (T, bool) {
	const maxWrappers = 16
	for range maxWrappers {
		if has, ok := f.(T); ok {
			return has, true
		} else if f = embeddedIn(f); f == nil {
			break
		}
	}
	var none T
	return none, false
}

// embeddedIn returns the SharedFile or ResumableFile that a file embeds; nil if there is none.
func embeddedIn(f File) File {
	wrapper := reflect.Indirect(reflect.ValueOf(f))
	if _, shared := f.(SharedFile); !shared || wrapper.Kind() != reflect.Struct {
		return nil
	}
	for _, name := range []string{"SharedFile", "ResumableFile"} {
		if field, has := wrapper.Type().FieldByName(name); has && field.Anonymous {
			if inner, err := wrapper.FieldByIndexErr(field.Index); err == nil && inner.CanInterface() {
				file, _ := inner.Interface().(File)
				return file
			}
		}
	}
	return nil
}
