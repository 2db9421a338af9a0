package volumes

import (
	"context"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/storage/users"
)

// recentSpan is how long a mount relies on one list of the cluster's NBD clients.
const recentSpan = time.Second

// FileUsers is Users for the changes that programs make in a mount.
//
// A program may remove thousands of ordinary files in a row, and must not wait for the farthest host each time. So for
// files and folders that were made in a mount, the other hosts are asked once a second.
type FileUsers struct {
	users *Users

	mu     sync.Mutex // held while the hosts are asked, so that callers share the answer
	recent []api.VolumeUser
	asked  time.Time
}

// clients returns the users at this host, and those that were at any host a moment ago.
func (f *FileUsers) clients(ctx context.Context, id scstore.VolumeID) []api.VolumeUser {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.asked) > recentSpan {
		f.recent = f.users.find(ctx, question{onlyNBD: true}).users
		f.asked = time.Now()
	}
	list := f.users.local.list(id, false)
	for _, u := range f.recent {
		if id.IsZero() || u.Volume == id {
			list = append(list, u)
		}
	}
	return list
}

// Check is that of mount.Users.
func (f *FileUsers) Check(ctx context.Context, inode scstore.Inode, change users.Change) error {
	us := f.users
	if inode.Type == scstore.FileFolder {
		return f.checkFolder(ctx, inode.ID)
	} else if inode.Group == 0 {
		return nil
	}
	p, known := place{group: inode.Group}, false
	if err := us.Log.View(inode.Group, func(s *meta.State) { p.Record, known = s.Get(inode.ID) }); err != nil || !known {
		return err
	}
	in := at(us.Here, p, change)
	in.onlyNBD = true
	if change == users.Write && p.Kind == meta.KindVolume && p.Holder != us.Here { // its arrival would end the connections here
		in.change = users.Claim
	}
	if change != users.Write && (p.SizeBytes != file.Capacity || len(f.clients(ctx, inode.ID)) > 0) { // a writer claims the volume, which asks its owner
		in.of.Name, in.hosts = us.local.records.nameOf(inode.ID), nil
	}
	return us.refusal(ctx, in)
}

func (f *FileUsers) checkFolder(ctx context.Context, id scstore.VolumeID) error {
	records := f.users.local.records
	folder := records.nameOf(id)
	for _, u := range f.clients(ctx, scstore.VolumeID{}) {
		if users.IsGuest(u) && strings.HasPrefix(records.nameOf(u.Volume), folder+"/") {
			_, err := f.users.checkBelow(ctx, folder)
			return err
		}
	}
	return nil
}
