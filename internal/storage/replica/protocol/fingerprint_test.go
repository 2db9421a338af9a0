package protocol

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"reflect"
	"time"

	"scstore/internal/storage/replica/core"
)

// fingerprinter tells the states of the model apart by all their fields, so that a new field of a machine counts without a change here.
type fingerprinter struct {
	seed  maphash.Seed
	now   time.Duration
	views map[uintptr]uint64 // Views never change, and the model keeps them all.
}

// ignored has the fields that cannot change what a machine does next.
var ignored = map[string]bool{
	"outbox":    true, // It is empty between two steps.
	"retention": true, // Each review computes it anew.
	"options":   true,

	// The model's writes are too small to be paced, and nothing in it expires or waits for a neighbour.
	"progressAt": true, "made": true, "window": true, "behind": true, "neighbour": true, "jumpPin": true, "unreported": true,
	"AckedAt": true, "Renewal": true,
}

var (
	durationType = reflect.TypeFor[time.Duration]()
	clockType    = reflect.TypeFor[clock]()
	viewType     = reflect.TypeFor[*core.View]()
	errorType    = reflect.TypeFor[error]()
)

func (fp *fingerprinter) of(value any, now clock) uint64 {
	fp.now = time.Duration(now)
	return maphash.Bytes(fp.seed, fp.walk(nil, reflect.ValueOf(&value).Elem()))
}

func (fp *fingerprinter) walk(b []byte, v reflect.Value) []byte {
	switch t := v.Type(); {
	case t == clockType:
		return b
	case t == durationType: // Time passes in steps that are longer than any timeout, so all of the past is alike.
		return binary.AppendVarint(b, int64(max(time.Duration(v.Int())-fp.now, -1)))
	case t == viewType && !v.IsNil():
		return binary.AppendUvarint(b, fp.ofView(v))
	case t == errorType && v.CanInterface():
		return fmt.Append(b, v.Interface())
	}
	switch v.Kind() {
	case reflect.Bool:
		if v.Bool() {
			return append(b, 1)
		}
		return append(b, 0)
	case reflect.String:
		return append(append(b, v.String()...), 0)
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return append(b, 0)
		}
		return fp.walk(append(b, v.Elem().Type().Name()+"*"...), v.Elem())
	case reflect.Slice, reflect.Array:
		return fp.walkList(b, v)
	case reflect.Map:
		var sum uint64
		for each := v.MapRange(); each.Next(); {
			sum += maphash.Bytes(fp.seed, fp.walk(fp.walk(nil, each.Key()), each.Value()))
		}
		return binary.AppendUvarint(b, sum)
	case reflect.Struct:
		for _, i := range fieldsOf(v.Type()) {
			b = fp.walk(b, v.Field(i))
		}
		return b
	default:
	}
	if v.CanInt() {
		return binary.AppendVarint(b, v.Int())
	}
	return binary.AppendUvarint(b, v.Uint())
}

func (fp *fingerprinter) walkList(b []byte, v reflect.Value) []byte {
	b = binary.AppendUvarint(b, uint64(v.Len()))
	if v.Kind() == reflect.Slice && v.Type().Elem() == reflect.TypeFor[byte]() { // The data of the model's writes are zeros.
		return b
	}
	for i := range v.Len() {
		b = fp.walk(b, v.Index(i))
	}
	return b
}

func (fp *fingerprinter) ofView(v reflect.Value) uint64 {
	sum, known := fp.views[v.Pointer()]
	if !known {
		sum = maphash.Bytes(fp.seed, fp.walk(nil, v.Elem()))
	}
	return sum
}

// keep remembers the fingerprint of a view that stays in memory.
func (fp *fingerprinter) keep(v *core.View) uint64 {
	value := reflect.ValueOf(v)
	fp.views[value.Pointer()] = fp.ofView(value)
	return fp.views[value.Pointer()]
}

var countingFields = map[reflect.Type][]int{}

func fieldsOf(t reflect.Type) []int {
	list, known := countingFields[t]
	if known {
		return list
	}
	for i := range t.NumField() {
		if !ignored[t.Field(i).Name] {
			list = append(list, i)
		}
	}
	countingFields[t] = list
	return list
}
