package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/blueprint"
	"scstore/internal/base/userinput"
	"scstore/internal/control/family"
	"scstore/internal/storage/volumes"
)

// subject is a VM, a volume or the settings, together with one target. The settings are a family without volumes.
type subject struct {
	family.Family
	target string
	place  *place       // nil if the target is gone
	policy targetPolicy // zero: it has backups only on request
}

// jobKey identifies a subject.
type jobKey struct {
	first  scstore.VolumeID // zero for the settings
	group  meta.GroupID
	target string
}

func (s *subject) key() jobKey {
	if len(s.IDs) == 0 {
		return jobKey{target: s.target}
	}
	return jobKey{s.IDs[0], s.Group, s.target}
}

func (s *subject) kind() archive.Kind {
	switch {
	case len(s.IDs) == 0:
		return archive.KindSettings
	case s.IsVM():
		return archive.KindVM
	}
	return archive.KindVolume
}

// vmID returns the id of a subject's VM; empty without one.
func (s *subject) vmID() string {
	if !s.IsVM() {
		return ""
	}
	return s.VM.ID.String()
}

// title is the name of a subject within a sentence.
func (s *subject) title() string {
	if len(s.IDs) == 0 {
		return "the cluster's settings"
	}
	return s.Name
}

// settingsFamily returns the family that stands for the settings. A witness may have no way to a target, so if one leads,
// the first other host that answers takes its part.
func (st *state) settingsFamily() family.Family {
	f := family.Family{Group: meta.GroupNamespace, Name: api.SettingsName}
	leader, ok := st.Log.Leader(meta.GroupNamespace)
	for _, h := range st.storingHosts() {
		if ok && (h.Disk == leader || f.Owner == "" && h.Answers()) {
			f.Owner = h.Disk
		}
	}
	return f
}

func (st *state) subjectOf(f family.Family, target string) subject {
	return subject{f, target, st.targets.all()[target], resolve(st.policies.Tree(), &f)[target]}
}

// subjectAt returns a subject as it is now. It returns false if its volume is gone, or has become a further disk of a VM.
func (st *state) subjectAt(key jobKey) (subject, bool) {
	if key.first.IsZero() {
		return st.subjectOf(st.settingsFamily(), key.target), true
	}
	f, ok := st.families.Of(family.Key{ID: key.first, Group: key.group})
	if !ok || f.IDs[0] != key.first {
		return subject{}, false
	}
	return st.subjectOf(f, key.target), true
}

// concernedFamilies returns those that may have a policy or a record.
func (st *state) concernedFamilies() []family.Family {
	return append(st.families.With(st.policies.Tree().Candidates(withMarks)), st.settingsFamily())
}

// subjects returns everything that has a policy or a record.
func (st *state) subjects() []subject { return st.subjectsOf(st.concernedFamilies()...) }

// subjectsOf returns those of some families.
func (st *state) subjectsOf(families ...family.Family) (list []subject) {
	for _, f := range families {
		list = st.appendSubjects(list, f)
	}
	return list
}

func (st *state) appendSubjects(list []subject, f family.Family) []subject {
	places, policies := st.targets.all(), resolve(st.policies.Tree(), &f)
	targets := slices.Collect(maps.Keys(policies))
	st.view(f.Group, func(s *meta.State) {
		for _, id := range f.IDs {
			for _, mark := range s.Past().Backups(id) {
				targets = append(targets, mark.Target)
			}
		}
	})
	if len(f.IDs) == 0 {
		lacksRecord := func(name string) bool { return st.entryVersion(settingsKey+name) == 0 }
		targets = append(targets, slices.DeleteFunc(st.targetNames(), lacksRecord)...)
	}
	slices.Sort(targets)
	for _, name := range slices.Compact(targets) {
		list = append(list, subject{f, name, places[name], policies[name]})
	}
	return list
}

// definition is archive.Manifest.Definition. It is stored as JSON, so the names of its fields there must not change.
type definition struct {
	VM       *blueprint.Blueprint `json:"vm,omitempty"`
	CD       string               `json:"cd,omitempty"` // the name of the image in its drive
	Networks []blueprint.Network  `json:"networks,omitempty"`
	// Policies are the operations that set the history policies and limits of the volumes.
	Policies []byte        `json:"policies,omitempty"`
	Sites    []meta.SiteID `json:"sites,omitempty"` // of the first volume's own placement, or of the cluster
	// Permissions has those of each volume. Releases up to 0.6 have left them out.
	Permissions map[scstore.VolumeID]*volumes.Permissions `json:"permissions,omitempty"`

	Settings *settings `json:"settings,omitempty"`
}

// description is all of a subject but its blocks.
type description struct {
	Label      archive.Label
	Disks      []archive.Disk
	Definition definition
}

func (d *description) fingerprint() string {
	sum := sha256.Sum256([]byte(encode(d)))
	return hex.EncodeToString(sum[:16])
}

// matches reports whether a backup with a fingerprint has this description. One that an earlier release has made has no
// permissions. That is no change, since its volumes are restored as private ones, and a new backup could make an old one expire.
func (d *description) matches(fingerprint string) bool {
	earlier := *d
	earlier.Definition.Permissions = nil
	return d.fingerprint() == fingerprint || earlier.fingerprint() == fingerprint
}

// describe reads the description of a subject. Errors: ErrBusy if its disks are no longer those of s.
func (st *state) describe(s *subject) (d description, err error) {
	name := userinput.NameAsText(s.Name)
	d.Label = archive.Label{Kind: s.kind(), Name: name, Project: st.families.ProjectID(s.Name), Cluster: st.clusterID()}
	if len(s.IDs) == 0 {
		st.view(meta.GroupNamespace, func(names *meta.State) { d.Definition = definitionOfSettings(names) })
		return d, nil
	}
	var vm meta.PlacedVM
	st.view(s.Group, func(state *meta.State) {
		vm, _ = state.VMOf(s.IDs[0])
		for i, id := range s.IDs {
			r, _ := state.Get(id)
			d.Disks = append(d.Disks, archive.Disk{ID: id, Name: userinput.NameAsText(s.Paths[i]), SizeBytes: r.SizeBytes})
		}
		if p, _ := state.PlacementOf(s.IDs[0]); !state.Inherits(s.IDs[0]) {
			d.Definition.Sites = p.Sites
		}
	})
	st.view(meta.GroupNamespace, func(names *meta.State) {
		for _, id := range s.IDs {
			d.Definition.Policies = append(d.Definition.Policies, encodeFields(names, id, notRestored...)...)
		}
	})
	d.Definition.Permissions = map[scstore.VolumeID]*volumes.Permissions{}
	for i, id := range s.IDs {
		d.Definition.Permissions[id] = new(st.Disks.PermissionsOf(id, s.Paths[i]))
	}
	if !s.IsVM() {
		return d, nil
	} else if !slices.Equal(family.VolumesOf(&vm.VM), s.IDs) {
		return d, fmt.Errorf("its disks are being changed: %w", scstore.ErrBusy)
	}
	err = st.describeVM(&vm.VM, &d.Definition)
	return d, err
}

func (st *state) describeVM(vm *meta.VM, d *definition) error {
	cards, err := st.Networks.Cards(vm.Volumes()...)
	st.view(meta.GroupNamespace, func(names *meta.State) {
		d.VM = new(blueprint.Of(vm, cards, names))
		d.CD, _ = names.Path(vm.CD)
	})
	for _, c := range cards {
		if !slices.ContainsFunc(d.Networks, func(n blueprint.Network) bool { return n.Name == c.Network.Name }) {
			d.Networks = append(d.Networks, blueprint.NetworkOf(&c.Network))
		}
	}
	return err
}

// notRestored has the settings that a restored volume does not get. The last three are about data that it does not have.
var notRestored = []meta.SettingTag{meta.TagBackup, meta.TagReplacement, meta.TagFormerHistory, meta.TagFormerBackups}

// encodeFields returns the operations that give a folder or a volume its settings, but for some.
func encodeFields(names *meta.State, id scstore.VolumeID, except ...meta.SettingTag) (ops []byte) {
	for _, field := range names.Settings().Fields(id) {
		if !slices.Contains(except, field.Tag) {
			ops = append(ops, blueprint.EncodeOps(meta.SetSetting{Of: id, Field: field})...)
		}
	}
	return ops
}

// decodeOps returns the stored operations of one type. A backup cannot make a host propose any others.
func decodeOps[T meta.Op](stored []byte) (list []T, err error) {
	ops, err := blueprint.DecodeOps(stored)
	for _, op := range ops {
		if op, is := op.(T); is {
			list = append(list, op)
		}
	}
	return list, err
}

// changed reports whether a subject of this host differs from its newest backup.
func (st *state) changed(s *subject, r *record) bool {
	newest, same := r.newest(), true
	st.view(s.Group, func(state *meta.State) {
		same = !slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool {
			volume, _ := state.Get(id)
			return volume.Head != newest.Positions[id]
		})
	})
	if !same || slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool {
		return st.Disks.Unsealed(id, newest.Positions[id])
	}) {
		return true
	}
	d, err := st.describe(s)
	return err != nil || !d.matches(r.Fingerprint)
}
