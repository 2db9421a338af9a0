package logtext

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// names has what the logs tell about ids.
type names struct {
	volumes  map[scstore.VolumeID]string   // the latest name of each volume and folder
	bearers  map[string][]scstore.VolumeID // all that have had a name
	hosts    map[scstore.DiskID]string
	vms      map[meta.VMID]string
	handOffs map[scstore.HandOffID][]scstore.VolumeID
	tree     *meta.State
}

func learnNames(logs []consensus.GroupLog, saved map[scstore.VolumeID]string) *names {
	n := &names{
		volumes: map[scstore.VolumeID]string{}, bearers: map[string][]scstore.VolumeID{}, hosts: map[scstore.DiskID]string{},
		vms: map[meta.VMID]string{}, handOffs: map[scstore.HandOffID][]scstore.VolumeID{}, tree: meta.NewGroup(meta.GroupNamespace),
	}
	for id, name := range saved {
		n.call(id, name)
	}
	for _, log := range logs {
		if log.Group == meta.GroupNamespace {
			n.tree = log.State
		}
		for _, e := range log.Entries {
			for _, s := range stepsOf(e) {
				n.learn(s)
			}
		}
		for _, vm := range log.State.VMs() {
			n.vms[vm.ID] = vm.Name
		}
	}
	n.tree.Files(func(name string, inode scstore.Inode) { n.call(inode.ID, name) })
	for _, h := range n.tree.Hosts() {
		n.hosts[h.Disk] = h.Name
	}
	return n
}

// learn takes names from an operation, for what has been removed or renamed since.
func (n *names) learn(s step) {
	if s.result.Code != 0 && s.result.Code != meta.CodeOK {
		return
	}
	switch op := s.op.(type) {
	case meta.Make:
		n.call(op.Inode.ID, n.pathOf(op.Folder, op.Name))
	case meta.Unlink:
		n.call(cmp.Or(op.ID, s.result.ID), n.pathOf(op.Folder, op.Name))
	case meta.Rename:
		if before := n.bearers[n.pathOf(op.Folder, op.Name)]; len(before) > 0 {
			n.call(before[len(before)-1], n.pathOf(op.ToFolder, op.ToName))
		}
	case meta.AddHost:
		n.hosts[op.Disk] = op.Name
	case meta.CreateVM:
		n.vms[op.ID] = op.Name
	case meta.Intent:
		n.handOffs[op.ID] = op.Volumes
	}
}

func (n *names) call(id scstore.VolumeID, name string) {
	if !id.IsZero() {
		n.volumes[id] = name
		n.bearers[name] = append(n.bearers[name], id)
	}
}

func (n *names) pathOf(folder scstore.VolumeID, name string) string {
	present, _ := n.tree.Path(folder)
	return path.Join(cmp.Or(present, n.volumes[folder]), name)
}

// idsOf returns the volumes that a name, an id or its beginning may stand for.
func (n *names) idsOf(text string) []scstore.VolumeID {
	var id scstore.VolumeID
	if id.UnmarshalText([]byte(text)) == nil {
		return append([]scstore.VolumeID{id}, n.bearers[text]...)
	}
	ids := slices.Clone(n.bearers[strings.TrimPrefix(text, "/")])
	for id := range n.volumes {
		if len(text) >= shortIDDigits && strings.HasPrefix(id.String(), text) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (n *names) host(d scstore.DiskID) string { return word(cmp.Or(n.hosts[d], string(d))) }

// word quotes a text unless it reads as one word. So a name cannot pass for a part of the sentence, or control a terminal.
func word(text string) string {
	if text == "" || strings.ContainsFunc(text, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:@", r)
	}) {
		return strconv.Quote(text)
	}
	return text
}
