package backup

import (
	"time"

	"scstore/internal/api"
	"scstore/internal/backup/target"
)

// spoil flips a bit that some backups need, and lets each cluster verify. No later backup may inherit that damage.
func (s *simulation) spoil() {
	const offset = 30 // within the first frame
	packs := those(s.target.names("packs/"), func(name string) bool { return len(s.target.objects.find(target.Object{Name: name}).content) > offset })
	if len(packs) == 0 {
		return
	}
	name, sound := pick(s, packs...), s.readable(s.all)
	content := s.target.objects.find(target.Object{Name: name}).content
	content[offset] ^= 1
	hurt := those(sound, func(b *stored) bool { return len(s.readable([]*stored{b})) == 0 })
	if len(hurt) == 0 {
		content[offset] ^= 1
		return
	}
	s.say("%s is damaged, and with it %v", name, hurt)
	s.count("damaged packs", 1)
	for _, b := range hurt {
		b.spoiled = true
	}
	s.settledAt = time.Now()
	s.archives = nil // their logs would not know of the verification
	for _, c := range s.clusters {
		if out, err := c.process.VerifyBackups(s.t.Context(), api.VerifyBackups{}, nil); err != nil || out.DamagedBackups < len(hurt) {
			s.fail("%s does not find the damage: %+v, %v", c.name, out, err)
		}
	}
}

func (m *model) readable(list []*stored) []*stored {
	a := m.direct()
	return those(list, func(b *stored) bool {
		_, err := readWhole(a, b.Backup)
		return err == nil
	})
}
