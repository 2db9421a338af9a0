package host

import (
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api/caller"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/storage/replica"
)

// projects tells transfers which volumes may share content. Otherwise the bytes of a transfer would show a
// tenant what others have.
type projects struct {
	view func(meta.GroupID, func(*meta.State)) error

	mu      sync.Mutex
	version uint64 // of the annex, when public was made
	public  func(scstore.VolumeID) bool
}

var _ replica.Projects = (*projects)(nil)

// Of is that of replica.Projects. A volume without a name, or with several, shares with no other.
func (p *projects) Of(id scstore.VolumeID) string {
	project := "/" + id.String()
	_ = p.view(meta.GroupNamespace, func(s *meta.State) { // without the state, nothing is shared
		if inode, ok := s.Inode(id); !ok || inode.Links != 1 {
			return
		}
		if path, ok := s.Path(id); ok {
			project = caller.ProjectOf(path)
			if _, exists := s.Accounts().Project(project); !exists {
				project = ""
			}
		}
	})
	return project
}

// IsPublic is that of replica.Projects.
func (p *projects) IsPublic(id scstore.VolumeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.view(meta.GroupNamespace, func(s *meta.State) {
		if now := s.Annex().Version(); p.public == nil || now != p.version {
			p.version, p.public = now, image.Public(s.Annex())
		}
	})
	return err == nil && p.public(id)
}
