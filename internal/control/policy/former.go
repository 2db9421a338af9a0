package policy

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
)

// Former is a setting that keeps the restore points or the backups of a volume under a retention that the volume is about to lose.
type Former struct {
	Tag      meta.SettingTag
	Value    string
	Previous string // the value that it replaces, and includes
}

// Records has settings of volumes that the log does not have, because the volumes are in the trash.
type Records map[scstore.VolumeID]map[meta.SettingTag]string

// Put adds a setting.
func (r Records) Put(id scstore.VolumeID, tag meta.SettingTag, value string) {
	if r[id] == nil {
		r[id] = map[meta.SettingTag]string{}
	}
	r[id][tag] = value
}

type recordsKey struct{}

// WithRecords returns a context for an undelete that gives its volumes further settings, before they leave the trash.
func WithRecords(ctx context.Context, r Records) context.Context {
	return context.WithValue(ctx, recordsKey{}, r)
}

// RecordsOf returns those of WithRecords.
func RecordsOf(ctx context.Context) Records {
	r, _ := ctx.Value(recordsKey{}).(Records)
	return r
}

// Removes reports whether an operation removes a setting with a tag.
func Removes(op meta.Op, tag meta.SettingTag) bool {
	set, is := op.(meta.SetSetting)
	return is && set.Tag == tag && set.Value == ""
}
