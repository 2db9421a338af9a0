package meta_test

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/schedules"
)

// filler fills operations of any kind with values from small pools, so that many of them fit
// the states below, and the others are refused for many reasons.
type filler struct{ pick func(n int) int }

// byName has values for fields that few numbers fit, and byType for ids.
var (
	byName = map[string][]any{
		"MTU": {1500}, "CPUs": {1}, "MemoryBytes": {1 << 20}, "LeaseMs": {1, 1000}, "SizeBytes": {scstore.BlockSize, 9 * scstore.BlockSize},
		"Run": {0, 1}, "Restarts": {0}, "Arguments": {""}, "Kernel": {false}, "Fence": {1, 1, 2, 3}, "Wanted": {1, 1, 2, 3, 5}, "Renewal": {0, 5, 20},
	}
	byType = map[reflect.Type][]any{
		reflect.TypeFor[scstore.VolumeID]():        {scstore.RootFolder, volumeID(1), volumeID(2), volumeID(3), volumeID(4), volumeID(9)},
		reflect.TypeFor[meta.DiskID]():             {diskA, diskB, diskC},
		reflect.TypeFor[meta.SiteID]():             {siteA, siteB},
		reflect.TypeFor[meta.VMID]():               {vmID(1), vmID(2)},
		reflect.TypeFor[meta.HandOffID]():          {moveID(1), moveID(2), moveID(3)},
		reflect.TypeFor[netip.Prefix]():            {netip.MustParsePrefix("10.1.0.0/29"), netip.MustParsePrefix("10.2.0.0/29")},
		reflect.TypeFor[netip.Addr]():              {netip.Addr{}, netip.Addr{}, netip.MustParseAddr("10.20.0.3")},
		reflect.TypeFor[scstore.Position]():        {pos(0, 0), pos(0, 1), pos(1, 1), pos(1, 2), pos(2, 1)},
		reflect.TypeFor[scstore.FileType]():        {scstore.FileRegular, scstore.FileFolder},
		reflect.TypeFor[meta.ClientID]():           {clientID(1)},
		reflect.TypeFor[meta.HostState]():          {meta.HostActive},
		reflect.TypeFor[meta.ClusterID]():          {meta.ClusterID{15: 9}},
		reflect.TypeFor[meta.Fingerprint]():        {meta.Fingerprint{1}},
		reflect.TypeFor[scstore.Digest]():          {scstore.Digest{1, 1, 1}, scstore.Digest{2}},
		reflect.TypeFor[meta.RenameFlags]():        {meta.RenameFlags(0), meta.RenameExchange},
		reflect.TypeFor[meta.PortKind]():           {meta.PortDevice, meta.PortGateway},
		reflect.TypeFor[meta.PlacedVM]():           {meta.PlacedVM{}},
		reflect.TypeFor[meta.XattrFlags]():         {meta.XattrFlags(0), meta.XattrReplace},
		reflect.TypeFor[meta.AttachPort]():         {meta.AttachPort{Network: "blue", Name: "new", Place: device(diskA, "")}, meta.AttachPort{Network: "blue", Name: "web1", Place: device(diskB, ""), Move: true}},
		reflect.TypeFor[meta.Make]():               {makeFile(3, "web1"), makeFile(6, "new"), makeFolder(7, "s"), makeFolder(2, "prod")},
		reflect.TypeFor[meta.DetachPort]():         {meta.DetachPort{Network: "blue", Name: "web1"}, meta.DetachPort{Network: "blue", Name: "new"}},
		reflect.TypeFor[meta.Expose]():             {expose(1), expose(2), expose(3), expose(8080)},
		reflect.TypeFor[meta.Unexpose]():           {meta.Unexpose{Listen: 1}, meta.Unexpose{Listen: 8080}},
		reflect.TypeFor[meta.CreateVM]():           {machine(1, 2), machine(2, 4), machine(2, 5, 6)},
		reflect.TypeFor[meta.ChangeVM]():           {changed(0, 1), changed(0, 2), changed(1, 1, 4), changed(1, 2, 5)},
		reflect.TypeFor[meta.SetRule]():            {rule("web1", ""), rule("db", ""), rule("", "web"), meta.SetRule{Network: "blue", Rule: meta.Rule{Port: "web1", Group: "web"}}, without(rule("web1", ""))},
		reflect.TypeFor[meta.AddPublic]():          {meta.AddPublic{Addr: public, Host: diskA}, meta.AddPublic{Addr: public, Host: diskB}},
		reflect.TypeFor[meta.AttachPublic]():       {meta.AttachPublic{Addr: public}, meta.AttachPublic{Addr: public, Network: "blue", Port: "web1"}},
		reflect.TypeFor[meta.RemovePublic]():       {meta.RemovePublic{Addr: public}},
		reflect.TypeFor[meta.ExposeWith]():         {exposeWith(1, "192.0.2.0/24"), exposeWith(2, ""), exposeWith(8080, "nothing")},
		reflect.TypeFor[meta.Freeze]():             {meta.Freeze{ID: volumeID(4), To: 3, N: 1}, meta.Freeze{ID: volumeID(5), To: 3, N: 1}},
		reflect.TypeFor[meta.Unfreeze]():           {meta.Unfreeze{ID: volumeID(4), N: 1}, meta.Unfreeze{ID: volumeID(5), N: 1}},
		reflect.TypeFor[meta.Forward]():            {meta.Forward{ID: volumeID(4), N: 1}, meta.Forward{ID: volumeID(5), N: 1}},
		reflect.TypeFor[meta.Import]():             {meta.Import{From: 3, N: 1, Record: leaving(7)}, meta.Import{From: 3, N: 1}},
		reflect.TypeFor[meta.Activate]():           {meta.Activate{ID: volumeID(7), N: 1}, meta.Activate{ID: volumeID(7), N: 2}},
		reflect.TypeFor[scstore.GroupID]():         {scstore.GroupID(2), scstore.GroupID(2), scstore.GroupID(3)},
		reflect.TypeFor[accounts.AddToken]():       {tokenOfAnn(1, accounts.KindLogin, 9), tokenOfAnn(2, accounts.KindToken, 9)},
		reflect.TypeFor[meta.TokenHash]():          {meta.TokenHash{1}, meta.TokenHash{2}},
		reflect.TypeFor[meta.CreateVolume]():       {volume(1), volume(2), volume(5), volume(6), clone(6, image(9))},
		reflect.TypeFor[schedules.Decide]():        {decision(true, 1, "", 1), decision(false, 2, "no", 1000)},
		reflect.TypeFor[schedules.SetPrices]():     {schedules.SetPrices{Text: "a"}},
		reflect.TypeFor[meta.RemoveSite]():         {meta.RemoveSite{Name: siteA}, meta.RemoveSite{Name: "none"}},
		reflect.TypeFor[meta.VMReport]():           {meta.VMReport{}, meta.VMReport{Run: 1, State: meta.VMRunning, Disk: diskA}, meta.VMReport{Run: 1, State: meta.VMFailed, Disk: diskB}},
		reflect.TypeFor[meta.Rename]():             {meta.Rename{Folder: scstore.RootFolder, Name: "web1", ToFolder: scstore.RootFolder, ToName: "new"}, meta.Rename{Folder: scstore.RootFolder, Name: "new", ToFolder: volumeID(2), ToName: "s"}},
		reflect.TypeFor[meta.Protect]():            {protect(1, 5000), protect(2, 9000), protect(8, 5000)},
		reflect.TypeFor[meta.AcceptLease]():        {meta.AcceptLease{ID: volumeID(2), Fence: 1, Revision: 1}, meta.AcceptLease{ID: volumeID(2), Fence: 1, Revision: 2}},
		reflect.TypeFor[meta.Succeed]():            {succeed(1), succeed(2)},
		reflect.TypeFor[meta.Unlink]():             {meta.Unlink{Folder: scstore.RootFolder, Name: "web1"}, meta.Unlink{Folder: scstore.RootFolder, Name: "new"}, meta.Unlink{Folder: volumeID(2), Name: "s", IsDir: true}},
		reflect.TypeFor[meta.Discard]():            {meta.Discard{ID: volumeID(6), Holder: diskA, Fence: 1, CreatedAtMs: volume(6).CreatedAtMs}, meta.Discard{ID: volumeID(2), Holder: diskA, Fence: 1, CreatedAtMs: volume(2).CreatedAtMs}},
		reflect.TypeFor[meta.SnapshotVM]():         {originsOps["snapshot_vm"]},
		reflect.TypeFor[meta.SetOrigin]():          {meta.SetOrigin{ID: volumeID(6), Snapshot: "a"}, meta.SetOrigin{ID: volumeID(6), Snapshot: "b"}},
		reflect.TypeFor[meta.PlaceVolume]():        {promiseOps["place"], automatic(1, meta.ModeAsync, siteB), automatic(2, meta.ModeAsync, siteB), automatic(8, meta.ModeSync, siteA)},
		reflect.TypeFor[meta.SetRuleBy]():          {originsOps["set_rule_by"]},
		reflect.TypeFor[accounts.AddScopedToken](): {routingOps["add_scoped_token"]},
		reflect.TypeFor[meta.SetRuleWide]():        {routingOps["set_rule_wide"]},
		reflect.TypeFor[meta.SetRouting]():         {routingOps["set_routing"], meta.SetRouting{Network: "blue"}},
		reflect.TypeFor[accounts.DeriveToken]():    {childOfAnn(3, 1), childOfAnn(4, 2), childOfAnn(5, 3)},
		reflect.TypeFor[meta.Flatten]():            {meta.Flatten{ID: volumeID(6), Fence: 1}},
		reflect.TypeFor[meta.Mark]():               {meta.Mark{}, meta.Mark{Kind: meta.MarkRisk}},
	}
	someNames = []string{"web1", "web1", "db", "blue", "prod", "alpha", "s", "user.a", "new", ""}
)

func expose(listen uint16) meta.Expose {
	return meta.Expose{Listen: listen, Network: "blue", Port: "web1", Target: 80}
}

// leaving is the record of a volume on its way from group 3 to group 2.
func leaving(n byte) string {
	s := meta.NewGroup(3)
	s.Apply(meta.Command{Op: volume(n)})
	s.Apply(meta.Command{Op: meta.Freeze{ID: volumeID(n), To: 2, N: 1}})
	record, _ := s.Export(volumeID(n))
	return record
}

// op returns a random operation.
func (f filler) op(batchable bool) meta.Op {
	for {
		zero := meta.NewOp(uint8(1 + f.pick(173)))
		_, batch := zero.(meta.Batch)
		_, removes := zero.(meta.RemoveDisk)
		if zero == nil || batch && batchable || removes && f.pick(20) > 0 {
			continue
		}
		op := reflect.New(reflect.TypeOf(zero)).Elem()
		f.fill("", op)
		return op.Interface().(meta.Op)
	}
}

func (f filler) fill(name string, v reflect.Value) {
	pool := byType[v.Type()]
	if pool == nil {
		pool = byName[name]
	}
	if len(pool) > 0 {
		v.Set(reflect.ValueOf(pool[f.pick(len(pool))]).Convert(v.Type()))
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		v.Set(reflect.ValueOf(f.op(true)))
	case reflect.Struct:
		for i := range v.NumField() {
			f.fill(v.Type().Field(i).Name, v.Field(i))
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), f.pick(3), 2))
		for i := range v.Len() {
			f.fill("", v.Index(i))
		}
	case reflect.Array:
		v.Index(0).SetUint(uint64(1 + f.pick(3)))
	case reflect.String:
		v.SetString(someNames[f.pick(len(someNames))])
	case reflect.Bool:
		v.SetBool(f.pick(2) == 0)
	case reflect.Int64:
		v.SetInt(int64(f.pick(4)))
	default:
		v.SetUint(uint64(f.pick(4)))
	}
}

// twoHosts applies random commands of every kind, refused and repeated ones too, at two hosts.
// One of them restarts from its snapshot now and then, so that its maps are filled in another
// order. It returns an error if a result or a state differs.
func twoHosts(t *testing.T, seed uint64, commands int, bug meta.Bug, answers map[string]map[bool]int) error {
	random := rand.New(rand.NewPCG(seed, 25))
	begin := []func(testing.TB) *meta.State{networksState, volumesState, vmState}[seed%3]
	a := begin(t)
	if seed%6 == 0 {
		a = made(t, withAccounts(t, a), accounts.AddUser{Name: "web1"}, accounts.AddUser{Name: "db"})
	}
	switch seed % 24 {
	case 2:
		a = leasedVM(t, meta.RestartAnywhere)
	case 8:
		addVolume(t, a, 6)
	case 4, 10:
		a = promisesState(t)
	case 5, 17:
		a = streamsGroup(t)
	case 22:
		a = withPoints(t, 6)
	case 16:
		a = made(t, twins(t), meta.OpenFence{ID: volumeID(6), Holder: diskA}, meta.CommitEpoch{ID: volumeID(6), Fence: 1, Epoch: 1})
	case 11, 20:
		a = made(t, leasedVM(t, meta.RestartNo), meta.SetVM{ID: vmID(1), Wanted: meta.VMStopped}, vmReport(1, meta.VMStopped, diskA))
	case 14:
		a = leasedVM(t, meta.RestartAnywhere)
		made(t, a, takeOver(a, 1))
	}
	if seed%2 == 0 {
		a = made(t, a, meta.SetLevel{Level: meta.MaxLevel})
	}
	b := reopen(t, a)
	other := &chaos{pick: random.IntN, s: a, peer: meta.NewGroup(3), promises: a.Level() >= meta.LevelPromises}
	var sent []meta.Command
	for n := range commands {
		c := meta.Command{Op: filler{random.IntN}.op(false)}
		switch {
		case len(sent) > 0 && random.IntN(8) == 0:
			c = sent[len(sent)-1-random.IntN(min(len(sent), 40))]

		case seed%24 == 14 && n == 0: // random fields hardly ever name a fork that waits
			c.Op = meta.ClaimFork{ID: volumeID(1), Fence: 1, Disk: diskA}
		case seed%24 == 22 && random.IntN(3) == 0:
			c.Op = other.past()
		case seed%24 == 22 && n == 1:
			c.Op = tie(other.disk(), 1)
		case seed%24 == 22 && (n == 2 || n == 4):
			c.Op = firstBytes(byte(n*n/4), 40)
		case seed%12 == 5 && random.IntN(10) == 0:
			c.Op = []meta.Op{joinOf(a, other.disk()), adoptionOf(a, other.disk())}[random.IntN(2)]
		case seed%12 == 5 && random.IntN(20) == 0:
			c.Op = inRoom(byte(1+random.IntN(2)), 2, other.site())
		case seed%24 == 0 && n%50 == 1:
			c.Op = meta.ReplaceAuthority{After: uint64(random.IntN(2)), Certificate: fmt.Sprint(n)}
		case seed%24 < 2 && n%50 == 2:
			c.Op = meta.SettleAuthority{Generation: 1}
		case a.Group() != meta.GroupNamespace && random.IntN(2) == 0:
			c.Op = other.op()
		}
		if _, opens := c.Op.(meta.OpenSession); opens {
			c.ID = meta.CommandID{Client: clientID(byte(random.IntN(3)))}
		} else if c.ID.IsZero() && random.IntN(2) == 0 {
			c.ID = meta.CommandID{Client: clientID(byte(random.IntN(3))), Seq: uint64(n + 1)}
			sent = append(sent, c)
		}
		b.Plant(bug)
		got, want := b.Apply(c), a.Apply(c)
		if !got.Equal(want) {
			return fmt.Errorf("seed %d, command %d, %T%+v: got %+v at one host and %+v at another", seed, n, c.Op, c, got, want)
		}
		if err := a.Verify(); err != nil {
			return fmt.Errorf("seed %d, command %d, %T%+v, %v: %w", seed, n, c.Op, c, got.Code, err)
		}
		kind := fmt.Sprintf("%T", c.Op)
		if answers[kind] == nil {
			answers[kind] = map[bool]int{}
		}
		answers[kind][got.Code == meta.CodeOK]++
		if random.IntN(50) == 0 {
			if !bytes.Equal(a.AppendTo(nil), b.AppendTo(nil)) {
				return fmt.Errorf("seed %d: the states differ after command %d, %T%+v", seed, n, c.Op, c)
			}
			b = reopen(t, b)
		}
	}
	return nil
}

// walks lists the functions that may walk through a map of the state, with the reason why its
// order has no effect. All others use SortedBy.
var walks = map[string]string{
	"ports": "a sum", "rules": "a sum", "Alone": "a sum", "ProjectsDigest": "a sum", "index": "a sum", "read": "a sum", "listens": "the lowest", "expireSession": "the lowest, and no two are equal",
	"makeRoomForHost": "the lowest, and no two are equal", "makeRoomForDisk": "the lowest, and no two are equal", "decide": "the lowest, and no two are equal",
	"RemoveSite.apply": "whether there is one", "AddHost.apply": "whether there is one", "create": "whether there is one", "CreateIsolated.apply": "a set", "checkImported": "whether there is one",
	"HasVMAt": "whether there is one", "equal": "a comparison", "RemoveHost": "each item on its own", "RemoveDisk": "each item on its own",
	"filter": "sorted after that", "VMs": "sorted after that", "placedSet": "sorted after that", "Naming": "sorted after that", "byVolume": "a copy", "byClone": "a copy", "Reincarnate": "each item on its own", "Passages": "sorted after that", "Leases": "sorted after that", "SortedBy": "sorted after that",
	"Writers": "a copy", "Unordered": "no operation uses it",
}

func TestApply_WalksThroughNoMap(t *testing.T) {
	var files []string // of this package and all below it
	err := filepath.WalkDir(".", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".go") {
			files = append(files, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	set, maps, found := token.NewFileSet(), map[string]bool{}, map[string]bool{}
	var functions []*ast.FuncDecl
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(set, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if fields, ok := n.(*ast.StructType); ok {
				for _, field := range fields.Fields.List {
					if _, ok := field.Type.(*ast.MapType); ok {
						for _, name := range field.Names {
							maps[name.Name] = true
						}
					}
				}
			}
			if fn, ok := n.(*ast.FuncDecl); ok {
				functions = append(functions, fn)
			}
			return true
		})
	}
	for _, fn := range functions {
		name := fn.Name.Name
		if name == "apply" {
			name = types.ExprString(fn.Recv.List[0].Type) + "." + name
		}
		ast.Inspect(fn, func(n ast.Node) bool {
			walked := ""
			switch n := n.(type) {
			case *ast.RangeStmt:
				walked = types.ExprString(n.X)
			case *ast.SelectorExpr:
				if types.ExprString(n.X) == "maps" && n.Sel.Name != "Equal" {
					found[name] = true
				}
			}
			if _, field, ok := strings.Cut(walked, "."); ok && maps[field] {
				found[name] = true
			}
			return true
		})
	}
	for name := range found {
		if walks[name] == "" && !strings.HasPrefix(name, "check") && name != "Check" {
			t.Errorf("%s walks through a map, whose order is another one at each host: use SortedBy", name)
		}
	}
	for name := range walks {
		if !found[name] {
			t.Errorf("%s walks through no map", name)
		}
	}
}

func TestApply_IsTheSameEverywhere(t *testing.T) {
	compareHistories(t, 100)
}

// compareHistories applies random histories at two hosts, and counts how often each command was applied and refused.
func compareHistories(t *testing.T, histories uint64) map[string]map[bool]int {
	const commands = 250
	answers := map[string]map[bool]int{}
	for seed := range histories {
		if err := twoHosts(t, seed, commands, meta.BugNone, answers); err != nil {
			t.Fatal(err)
		}
	}
	return answers
}

//test:slow
func TestApply_IsTheSameForEveryCommandAndItsRefusal(t *testing.T) {
	answers := compareHistories(t, 600)
	for kind := range uint8(255) {
		op := meta.NewOp(kind)
		if _, opens := op.(meta.OpenSession); op != nil && !opens && (answers[fmt.Sprintf("%T", op)][true] == 0 || answers[fmt.Sprintf("%T", op)][false] == 0) {
			t.Errorf("%T: applied and refused %v times", op, answers[fmt.Sprintf("%T", op)])
		}
	}
}
