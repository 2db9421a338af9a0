package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/backup/blueprint"
	"scstore/internal/base/retry"
)

// settings is the part of a definition with what belongs to no single VM or volume. Tokens are left out, since one that
// was revoked after the backup must not return.
type settings struct {
	Commands []byte            `json:"commands"` // projects, users, and the scheduler's policies of folders
	Folders  map[string][]byte `json:"folders"`  // the operations that set their policies, by their paths as in policy.Holder
}

// fieldNames has the settings of folders.
var fieldNames = map[meta.SettingTag]string{meta.TagPlacement: "default placement", meta.TagHistory: "history policy", meta.TagBackup: "backup policy"}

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
			ops = append(ops, schedules.SetPolicyBy{SetPolicy: schedules.SetPolicy{Policy: p}})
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

// restoreSettings adds what the cluster lacks, and changes nothing that it has. So it can be repeated.
func (r *restoration) restoreSettings(ctx context.Context, req api.RestoreBackup) error {
	saved := cmp.Or(r.definition.Settings, &settings{})
	ops, err := blueprint.DecodeOps(saved.Commands)
	if req.As != "" || req.Of != "" {
		return fmt.Errorf("the settings cannot be restored under another name, or as a VM or a volume: %w", scstore.ErrInvalid)
	} else if err != nil {
		return fmt.Errorf("this release cannot read them: %w", scstore.ErrVersion)
	}
	var additions []addition
	r.view(meta.GroupNamespace, func(s *meta.State) { additions = r.missingAccounts(s, ops) })
	ctx = retry.Anew(ctx) // a user must not be left without roles because the client has gone
	for _, a := range additions {
		r.add(a.what, func() (err error) {
			for i := 0; i < len(a.ops) && err == nil; i++ {
				_, err = r.propose(ctx, meta.GroupNamespace, a.ops[i])
			}
			return err
		})
	}
	r.addNetworks(ctx)
	for _, path := range slices.Sorted(maps.Keys(saved.Folders)) {
		fields, err := decodeOps[meta.SetSetting](saved.Folders[path])
		if err != nil {
			return err
		}
		for _, op := range fields {
			r.addField(ctx, path, op)
		}
	}
	if !req.DryRun && (r.out.OtherCluster || len(r.postponed) > 0) {
		r.recordDescent(ctx, descent{Postponed: r.postponed[:min(len(r.postponed), maxPostponed)]})
	}
	return nil
}

// addition is one project, user or policy.
type addition struct {
	what string
	ops  []meta.Op
}

// missingAccounts selects the operations for what a state lacks. Nobody gets a role in a project that only has the name of a saved one.
func (r *restoration) missingAccounts(s *meta.State, ops []meta.Op) (list []addition) {
	others, adding := map[string]bool{}, false
	begin := func(what string, exists, same bool) {
		if adding = !exists; adding {
			list = append(list, addition{what: what})
		} else if !same {
			others[what] = true
			r.warn("%s is not restored, because another one has its name", what)
		}
	}
	for _, op := range ops {
		switch op := op.(type) {
		case accounts.SetProject:
			now, exists := s.Accounts().Project(op.Name)
			begin("project "+op.Name, exists, now.ID == op.ID)
		case accounts.AddUser:
			now, exists := s.Accounts().User(op.Name)
			begin("user "+op.Name, exists, now.ID == op.ID)
		case schedules.SetPolicyBy:
			begin("the scheduler's policy of "+op.Name, !s.Schedules().Policy(op.Name).IsZero(), true)
		case accounts.SetRole:
			if others["project "+op.Membership.Project] {
				continue
			}
		case accounts.CountSnapshots:
		default:
			continue
		}
		if adding {
			list[len(list)-1].ops = append(list[len(list)-1].ops, op)
		}
	}
	return list
}

// addField gives a folder a policy, unless it has one of that kind, or the policy needs sites or targets that are missing.
func (r *restoration) addField(ctx context.Context, path string, op meta.SetSetting) {
	what, field := fmt.Sprintf("the %s of %s", cmp.Or(fieldNames[op.Tag], "limit"), cmp.Or(path, "/")), folderField{path, op.Tag}
	var missing []string
	r.view(meta.GroupNamespace, func(s *meta.State) {
		for _, site := range r.definition.Sites {
			if op.Tag == meta.TagPlacement && !slices.Contains(sitesOf(s), site) {
				missing = append(missing, "add site "+string(site))
			}
		}
	})
	policies, _ := decodePolicies(op.Value) // another kind of setting needs no target
	for _, p := range policies.describe(path) {
		switch to := r.targets.all()[p.Target]; {
		case op.Tag != meta.TagBackup:
		case to == nil:
			missing = append(missing, "add target "+p.Target)
		case to.ReadOnly:
			missing = append(missing, "make target "+p.Target+" writable")
		}
	}
	switch {
	case !r.lacksField(field):
	case len(missing) > 0:
		r.postponed = append(r.postponed, field)
		r.warn("%s is not restored: %s and repeat the command, or set it anew", what, strings.Join(missing, " and "))
	default:
		r.add(what, func() (err error) {
			if op.Of, err = r.MakeFolder(ctx, path); err == nil {
				_, err = r.propose(ctx, meta.GroupNamespace, op)
			}
			return err
		})
	}
}
