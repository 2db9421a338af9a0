package volumes

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/users"
)

// startPatience is how long a domain counts as a user between libvirt's hook and the first connection of its QEMU.
const startPatience = 10 * time.Second

// starts has the domains for which this host has got volumes, and that have not opened them yet. Without it, a second
// start at another host would take these volumes, and QEMU would fail with a message that names no cause.
type starts struct {
	mu       sync.Mutex
	byVolume map[scstore.VolumeID]start
}

type start struct {
	domain string
	since  time.Time
}

func (s *starts) begin(id scstore.VolumeID, domain string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byVolume == nil {
		s.byVolume = map[scstore.VolumeID]start{}
	}
	s.byVolume[id] = start{domain, time.Now()}
}

// end forgets the start of a domain for a volume, or for all its volumes if id is zero.
func (s *starts) end(id scstore.VolumeID, domain string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byVolume, func(each scstore.VolumeID, st start) bool { return st.domain == domain && (id.IsZero() || each == id) })
}

// users returns the domain that is starting on a volume, or those of all volumes if id is zero.
func (s *starts) users(id scstore.VolumeID) (list []api.VolumeUser) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for each, st := range s.byVolume {
		if time.Since(st.since) > startPatience {
			delete(s.byVolume, each)
		} else if id.IsZero() || each == id {
			name := fmt.Sprintf("libvirt domain %q (starting)", st.domain)
			list = append(list, api.VolumeUser{Kind: api.UserDomain, Name: name, Guest: st.domain, State: users.Starting, Volume: each, Writes: true})
		}
	}
	return list
}
