package logtext

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// hidden stands for a value that may be a secret.
const hidden = "(hidden)"

// harmless lists the fields whose texts are names or addresses.
var harmless = []string{"Name", "Snapshot", "Target", "Project", "Network", "Networks", "Port", "Addresses", "CPUModel"}

// choices names the values of enumerations that have no String method.
var choices = map[reflect.Type][]string{
	reflect.TypeFor[meta.Mode]():      {meta.ModeLazy: "lazy", meta.ModeAsync: "async", meta.ModeSync: "sync"},
	reflect.TypeFor[meta.Failover]():  {meta.FailoverManual: "manual", meta.FailoverAuto: "auto"},
	reflect.TypeFor[meta.PinKind]():   {meta.PinRead: "for a reader", meta.PinJump: "for a transfer"},
	reflect.TypeFor[meta.PointKind](): {meta.PointTimed: "policy", meta.PointUndo: "rollback", meta.PointDrill: "drill"},
	reflect.TypeFor[meta.VMRestart](): {meta.RestartNo: "no", meta.RestartOnFailure: "on-failure", meta.RestartAnywhere: "anywhere"},
	reflect.TypeFor[meta.RunState]():  {meta.VMStopped: "stopped", meta.VMRunning: "running", meta.VMMoving: "moving", meta.VMFailed: "failed", meta.VMMigrating: "migrating"},
}

var (
	wordStart = regexp.MustCompile(`([a-z0-9]|VM|CPU)([A-Z])`)
	dateField = regexp.MustCompile(`(At|Until|Now|time)[MN]s$`)
)

// words turns SetVMLayout into "set vm layout".
func words(name string) string {
	for range 2 { // matches may overlap
		name = wordStart.ReplaceAllString(name, "$1 $2")
	}
	return strings.ToLower(name)
}

// fields describes the fields of a struct that are not zero.
func (d *description) fields(v reflect.Value) string {
	var list []string
	for field, value := range v.Fields() {
		switch {
		case !field.IsExported() || value.IsZero():
		case field.Anonymous && value.Kind() == reflect.Struct:
			list = append(list, d.fields(value))
		case value.Kind() == reflect.Bool:
			list = append(list, words(field.Name))
		case field.Name == "ID" && field.Type == reflect.TypeFor[scstore.VolumeID]():
			list = append(list, d.value(field.Name, value))
		default:
			label := strings.TrimSuffix(strings.TrimSuffix(words(field.Name), " ms"), " ns")
			list = append(list, label+" "+d.value(field.Name, value))
		}
	}
	return strings.Join(list, ", ")
}

// value describes the value of a field.
func (d *description) value(field string, v reflect.Value) string {
	switch value := v.Interface().(type) {
	case scstore.VolumeID:
		return d.volume(value)
	case scstore.DiskID:
		return d.host(value)
	case scstore.SiteID:
		return word(string(value))
	case meta.VMID:
		return word(cmp.Or(d.vms[value], value.String()))
	case scstore.HandOffID:
		d.mention(d.handOffs[value]...)
		return value.String()
	case scstore.Position, scstore.ClusterID, netip.Addr, netip.Prefix:
		return fmt.Sprint(value)
	case meta.PinID:
		return fmt.Sprintf("%x", value[:shortIDDigits/2])
	case int64:
		return number(field, value)
	}
	switch kind := v.Kind(); {
	case v.CanUint() && v.Uint() < uint64(len(choices[v.Type()])):
		return choices[v.Type()][v.Uint()]
	case v.CanInt(), v.CanUint(), v.CanFloat(), kind == reflect.Bool:
		return fmt.Sprint(v.Interface())
	case kind == reflect.String && slices.Contains(harmless, field):
		return word(v.String())
	case kind == reflect.Struct:
		return "{" + d.fields(v) + "}"
	case (kind == reflect.Slice || kind == reflect.Array) && v.Type().Elem().Kind() != reflect.Uint8:
		var list []string
		for _, element := range v.Seq2() {
			list = append(list, d.value(field, element))
		}
		return "[" + strings.Join(list, ", ") + "]"
	}
	return hidden
}

// number shows dates and durations as such. The name of the field tells the unit.
func number(field string, n int64) string {
	switch isDate, inMs := dateField.MatchString(field), strings.HasSuffix(field, "Ms"); {
	case isDate && inMs:
		return date(time.UnixMilli(n))
	case isDate:
		return date(time.Unix(0, n))
	case inMs:
		return (time.Duration(n) * time.Millisecond).String()
	}
	return fmt.Sprint(n)
}
