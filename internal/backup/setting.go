package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/schedules"
	"scstore/internal/backup/blueprint"
)

// settingKind says what a setting is. Later kinds may depend on earlier ones.
type settingKind int

// These numbers are stored.
const (
	kindProject settingKind = iota + 1
	kindUser
	kindSchedule
	kindNetwork
	kindField
)

// settingKey names a project, a user, a network or a policy. It is stored as JSON, so the names of its fields there must not change.
type settingKey struct {
	Kind settingKind     `json:"kind"`
	Name string          `json:"name"` // of a field, the path of its folder as in policy.Holder
	Tag  meta.SettingTag `json:"tag,omitempty"`
}

// fieldNames has the settings of folders.
var fieldNames = map[meta.SettingTag]string{
	meta.TagPlacement: "default placement", meta.TagHistory: "history policy", meta.TagBackup: "backup policy",
}

func (k settingKey) String() string {
	switch k.Kind {
	case kindProject:
		return "project " + k.Name
	case kindUser:
		return "user " + k.Name
	case kindSchedule:
		return "the scheduler's policy of " + k.Name
	case kindNetwork:
		return "network " + k.Name
	case kindField:
	}
	return fmt.Sprintf("the %s of %s", cmp.Or(fieldNames[k.Tag], "limit"), cmp.Or(k.Name, "/"))
}

// setting is one part of the settings.
type setting struct {
	settingKey
	id      string    // tells it from others that have had its name; empty for a policy
	sum     string    // of its content
	ops     []meta.Op // that create it; none for a network
	network blueprint.Network
}

// settingsIn returns the settings of a definition, in the order of their kinds. Errors: ErrVersion.
func settingsIn(d *definition) ([]setting, error) {
	saved := cmp.Or(d.Settings, &settings{})
	ops, err := blueprint.DecodeOps(saved.Commands)
	list := accountsIn(ops)
	for _, n := range d.Networks {
		list = append(list, setting{Kind: kindNetwork, Name: n.Name, id: strconv.Itoa(int(n.VNI)), network: n})
	}
	for _, path := range slices.Sorted(maps.Keys(saved.Folders)) {
		fields, unreadable := decodeOps[meta.SetSetting](saved.Folders[path])
		err = cmp.Or(err, unreadable)
		for _, op := range fields {
			op.Of = scstore.VolumeID{} // each cluster has its own id for the folder
			list = append(list, setting{settingKey: settingKey{kindField, path, op.Tag}, ops: []meta.Op{op}})
		}
	}
	if err != nil {
		return nil, fmt.Errorf("this release cannot read them: %w", scstore.ErrVersion)
	}
	projectIDs := map[string]string{}
	for i := range list {
		s := &list[i]
		content := append(blueprint.EncodeOps(s.ops...), encode(s.network)...)
		if s.Kind == kindProject {
			projectIDs[s.Name] = s.id
		}
		for _, role := range s.roles() { // a role in another project of the same name is another role
			content = append(content, projectIDs[role.Project]...)
		}
		sum := sha256.Sum256(content)
		s.sum = hex.EncodeToString(sum[:16])
	}
	return list, nil
}

// accountsIn groups the operations of the projects, the users and the scheduler. A backup cannot make a host propose any others.
func accountsIn(ops []meta.Op) (list []setting) {
	begin := func(kind settingKind, name, id string) {
		list = append(list, setting{Kind: kind, Name: name, id: id})
	}
	for _, op := range ops {
		switch op := op.(type) {
		case accounts.SetProject:
			begin(kindProject, op.Name, hex.EncodeToString(op.ID[:]))
		case accounts.AddUser:
			begin(kindUser, op.Name, hex.EncodeToString(op.ID[:]))
		case schedules.SetPolicyBy:
			begin(kindSchedule, op.Name, "")
		case accounts.SetRole, accounts.CountSnapshots:
		default:
			continue
		}
		if len(list) > 0 {
			list[len(list)-1].ops = append(list[len(list)-1].ops, op)
		}
	}
	return list
}

// roles returns those of a user.
func (s *setting) roles() (list []accounts.Membership) {
	for _, op := range s.ops {
		if role, is := op.(accounts.SetRole); is {
			list = append(list, role.Membership)
		}
	}
	return list
}

// changesOfUser returns the operations that make a user as a backup has it. now is nil unless the user exists. Nobody gets a role in
// a project that only has the name of a saved one.
func changesOfUser(saved, now *setting, isOther func(project string) bool) (ops []meta.Op) {
	add, _ := saved.ops[0].(accounts.AddUser)
	roles := those(saved.roles(), func(role accounts.Membership) bool { return !isOther(role.Project) })
	if now == nil {
		ops, now = append(ops, add), &setting{ops: saved.ops[:1]}
	} else if present, _ := now.ops[0].(accounts.AddUser); present.Password != add.Password {
		ops = append(ops, accounts.SetPassword{Name: add.Name, Password: add.Password})
	}
	for _, role := range now.roles() {
		if !slices.ContainsFunc(roles, func(kept accounts.Membership) bool { return kept.Project == role.Project }) {
			ops = append(ops, accounts.SetRole{Name: add.Name, Membership: accounts.Membership{Project: role.Project}})
		}
	}
	for _, role := range roles {
		ops = append(ops, accounts.SetRole{Name: add.Name, Membership: role})
	}
	return ops
}

// removeSetting removes a setting from this cluster.
func (st *state) removeSetting(ctx context.Context, k settingKey) (err error) {
	var op meta.Op
	switch k.Kind {
	case kindProject:
		op = accounts.RemoveProject{Name: k.Name}
	case kindUser:
		op = accounts.RemoveUser{Name: k.Name}
	case kindSchedule:
		op = schedules.SetPolicyBy{Name: k.Name}
	case kindNetwork:
		op = meta.RemoveNetwork{Name: k.Name}
	default:
		return st.setField(ctx, k.Name, meta.Setting{Tag: k.Tag})
	}
	_, err = st.propose(ctx, meta.GroupNamespace, op)
	return err
}

func (st *state) setField(ctx context.Context, path string, field meta.Setting) error {
	folder, err := st.MakeFolder(ctx, path)
	if err == nil {
		_, err = st.propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: folder, Field: field})
	}
	return err
}
