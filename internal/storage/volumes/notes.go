package volumes

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/guests"
)

// note returns a setting of a volume that a host has written about its guest.
func (st *state) note(id scstore.VolumeID, tag meta.SettingTag) (text string) {
	_ = st.Log.View(meta.GroupNamespace, func(s *meta.State) { text = s.Settings().Value(id, tag) }) // the log only fails when the host ends
	return text
}

// noted returns the volumes that have such a setting.
func (st *state) noted(tag meta.SettingTag) (ids []scstore.VolumeID) {
	_ = st.Log.View(meta.GroupNamespace, func(s *meta.State) { ids = s.Settings().Having(tag) }) // as above
	return ids
}

// setNote replaces such a setting. The empty text removes it. Errors: ErrBusy, ErrNoMajority.
func (st *state) setNote(ctx context.Context, id scstore.VolumeID, tag meta.SettingTag, text string) error {
	if st.note(id, tag) == text {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	if !st.Log.TryRaise(ctx, meta.GroupNamespace, meta.LevelPromises) {
		return fmt.Errorf("a host is down, or runs a release before 0.4: %w", scstore.ErrBusy)
	}
	_, err := st.propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: id, Tag: tag, Value: text})
	return err
}

// Bypasses records which volumes the libvirt domains of this host write past.
type Bypasses struct{ *state }

// List is that of libvirt.Bypasses.
func (b Bypasses) List() map[scstore.VolumeID]guests.Bypass {
	all, here := map[scstore.VolumeID]guests.Bypass{}, b.hostName(b.Here)
	for _, id := range b.noted(meta.TagBypass) {
		if note, _ := guests.ParseNote[guests.Bypass](b.note(id, meta.TagBypass)); note.Host == here {
			all[id] = note
		}
	}
	return all
}

// Set is that of libvirt.Bypasses.
func (b Bypasses) Set(ctx context.Context, id scstore.VolumeID, note *guests.Bypass) error {
	if note != nil {
		note.Host = b.hostName(b.Here)
	}
	return b.setNote(ctx, id, meta.TagBypass, guests.NoteText(note))
}
