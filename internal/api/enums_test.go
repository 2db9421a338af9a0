package api_test

import (
	"go/ast"
	"go/token"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/invopop/jsonschema"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/job"
)

// textEnums has the values of the members and parameters whose Go type is a plain string, by SCHEMA.MEMBER or
// OPERATION?PARAMETER. A named string type needs no entry: its values are its constants.
func textEnums() map[string][]string {
	all := map[string][]string{"Error.code": api.ErrorCodes(), "Event.kind": api.EventKinds, "Events?kind": append(slices.Clone(api.EventKinds), "vm")}
	for places, values := range map[string][]string{
		"CreateVM.restart ChangeVM.restart VM.restart":    {"no", "on-failure", "anywhere"},
		"CreateVM.firmware ChangeVM.firmware VM.firmware": {"bios", "uefi"},
		"CreateVM.disk_bus ChangeVM.disk_bus VM.disk_bus": {"virtio", "scsi", "sata"},
		"CreateVM.nic ChangeVM.nic VM.nic":                {"virtio", "e1000e"},
		"CreateVM.boot ChangeVM.boot VM.boot":             {"disk", "cdrom"},
		"CreateVM.machine ChangeVM.machine VM.machine":    {"pc", "q35"},
		"CreateVM.os ChangeVM.os VM.os":                   {"linux", "windows"},
		"VM.accel VMNeeds.accel Offers.accel":             {"kvm", "tcg"},
		"VM.schedule Policy.schedule":                     {"off", "advise", "auto"},
		"SetPolicy.schedule":                              {"", "off", "advise", "auto"},
		"Planned.cause Decision.cause":                    {"latency", "cost", "rule", "risk", "leaving", "hand"},
		"Decision.state":                                  {"moving", "done", "failed"},
		"DrainedVM.way":                                   {api.WayLive, api.WayRestart, api.WayStopped, api.WayStays},
		"GuestKey.type":                                   {"ssh", "x509"},
		"Peer.state":                                      {"joining", "active", "removed", "unknown"},
		"Peer.transport":                                  {"udp", "tcp"},
		"Placement.mode":                                  {"", "async", "lazy", "sync"},
		"Placement.failover":                              {"", "manual", "auto"},
		"Where.here":                                      {"owner", "replica", "lazy", "partial", "none"},
		"KeptFor.priority":                                {"cache", "spare", "in-use", "promised", "guest"},
		"KeptFor.reason": {
			"owner", "branch", "snapshot", "clone", "placement", "request", "hand-off", "moment", "reader", "transfer", "reported", "follower",
			"absent-host", "unplaced-copy", "cache", "history", "backup",
		},
		"Where.phase":                           {"normal", "moving", "tethered", "revoked", "frozen", "in doubt"},
		"Network.overlay CreateNetwork.overlay": {api.OverlayQUIC, api.OverlayKernel},
		"Exit.kind":                             {api.ExitKernel, api.ExitUser, api.ExitNone},
		"NetRule.direction SetRule.direction":   {api.RuleIn, api.RuleOut, api.RuleSource},
		"UserToken.kind":                        {"token", "login", "certificate"},
	} {
		for place := range strings.FieldsSeq(places) {
			all[place] = values
		}
	}
	for _, state := range job.States {
		all["Jobs?state"] = append(all["Jobs?state"], string(state))
	}
	return all
}

// enums gives the document the values of everything that has only a few.
type enums struct {
	ofTypes map[string][]string // by the name of the Go type, as in api.VMState
	ofTexts map[string][]string // the entries of textEnums that were not used yet
}

func newEnums() enums {
	e := enums{map[string][]string{}, textEnums()}
	for role := scstore.RoleNone; role <= scstore.RoleMonitor; role++ {
		e.ofTypes["scstore.Role"] = append(e.ofTypes["scstore.Role"], role.String())
	}
	for rank := scstore.RankUnknown + 1; rank <= scstore.RankClusterAdmin; rank++ {
		e.ofTypes["scstore.Rank"] = append(e.ofTypes["scstore.Rank"], rank.String())
	}
	return e
}

// collect notes the exported constants of a file that are texts of a named type.
func (e enums) collect(file *ast.File) {
	for _, decl := range file.Decls {
		group, ok := decl.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		for _, spec := range group.Specs {
			constant := spec.(*ast.ValueSpec)
			typ, named := constant.Type.(*ast.Ident)
			if !named || !constant.Names[0].IsExported() {
				continue
			}
			if literal, ok := constant.Values[0].(*ast.BasicLit); ok && literal.Kind == token.STRING {
				name := file.Name.Name + "." + typ.Name
				text, _ := strconv.Unquote(literal.Value)
				e.ofTypes[name] = append(e.ofTypes[name], text)
			}
		}
	}
}

// apply gives the schema of a member or a parameter its values, if it has any.
func (e enums) apply(place string, t reflect.Type, s *jsonschema.Schema) {
	for {
		if t.Kind() == reflect.Slice && s.Items != nil {
			s = s.Items
		} else if t.Kind() == reflect.Map && s.AdditionalProperties != nil {
			s = s.AdditionalProperties
		} else if t.Kind() != reflect.Pointer {
			break
		}
		t = t.Elem()
	}
	for _, value := range slices.Concat(e.ofTypes[t.String()], e.ofTexts[place]) {
		s.Enum = append(s.Enum, value)
	}
	delete(e.ofTexts, place)
}

func (e enums) checkAllUsed(t *testing.T) {
	t.Helper()
	if len(e.ofTexts) > 0 {
		t.Errorf("textEnums names what the API does not have: %v", slices.Sorted(maps.Keys(e.ofTexts)))
	}
}
