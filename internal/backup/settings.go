package backup

import (
	"slices"

	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/schedules"
	"scstore/internal/backup/blueprint"
)

// settings is the part of a definition with what belongs to no single VM or volume. Tokens are left out, since one that
// was revoked after the backup must not return.
type settings struct {
	Commands []byte            `json:"commands"` // projects, users, and the scheduler's policies of folders
	Folders  map[string][]byte `json:"folders"`  // the operations that set their policies, by their paths as in policy.Holder
}

func definitionOfSettings(s *meta.State) (d definition) {
	var ops []meta.Op
	for _, p := range s.Accounts().Projects() {
		ops = append(ops, accounts.SetProject{ID: p.ID, Name: p.Name, Quota: p.Quota, Networks: p.Networks}, accounts.CountSnapshots{Project: p.Name, Counted: p.CountsSnapshots})
	}
	for _, u := range s.Accounts().Users() {
		ops = append(ops, accounts.AddUser{ID: u.ID, Name: u.Name, Password: u.Password, CreatedAtMs: u.CreatedAtMs})
		for _, role := range u.Roles {
			ops = append(ops, accounts.SetRole{Name: u.Name, Membership: role})
		}
	}
	for _, p := range s.Schedules().Policies() {
		if p.IsFolder() {
			ops = append(ops, schedules.SetPolicyBy{Policy: p})
		}
	}
	d.Settings = &settings{blueprint.EncodeOps(ops...), map[string][]byte{}}
	for _, id := range s.Settings().All() {
		if path, is := folderPath(s, id); is {
			d.Settings.Folders[path] = encodeFields(s, id)
		}
	}
	for _, n := range s.Networks() {
		if n.CopyOf.Name == "" {
			d.Networks = append(d.Networks, blueprint.NetworkOf(&n))
		}
	}
	d.Sites = sitesOf(s)
	return d
}

// sitesOf returns the sites that can have copies.
func sitesOf(s *meta.State) (list []meta.SiteID) {
	for _, h := range s.Hosts() {
		if h.State != meta.HostRemoved && !h.Witness {
			list = append(list, h.Site)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}
