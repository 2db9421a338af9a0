package guard

import (
	"context"
	"io"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/nbd"
)

// concealed replaces a text that names something of another project.
const concealed = "the reason is in another project"

// redactor removes from answers what a caller may not see (I3). Records of two projects meet where one is
// based on the other, or where somebody with roles in both has joined them.
type redactor struct {
	caller.Rights
	user     string
	projects Projects
}

func (b behind) redactor(ctx context.Context) redactor {
	return redactor{caller.RightsOf(ctx), caller.Of(ctx), b.projects}
}

// answer changes the result to which v points, and returns the error to show.
func (s redactor) answer(v any, err error) error {
	if s.SeesAll() {
		return err
	}
	s.result(v)
	if err == nil {
		return nil
	}
	e, _ := api.NewError(err)
	if shown := s.failure(e); shown != e {
		return shown.Err()
	}
	return err
}

// keep removes the hidden items of a list, and the hidden parts of the others.
func keep[T any](s redactor, list *[]T, seen func(T) bool) {
	*list = slices.DeleteFunc(slices.Clone(*list), func(item T) bool { return !seen(item) })
	for i := range *list {
		s.result(&(*list)[i])
	}
}

// result removes the hidden parts of a value, and reports false if it does not know its type.
func (s redactor) result(v any) (known bool) {
	switch v := v.(type) {
	case *api.Network, *api.Port, *api.NetRule, *api.UserToken, *api.Certificate, *api.Diff, *api.Rollback,
		*api.Flatten, *api.Chart, *api.MoveReport, *api.Places, *api.Source, *api.Import, *io.ReadWriteCloser, *nbd.Export:
		// These are only about what the caller has named.
	case *struct{}, *api.Membership, *[]api.Project, *[]api.UserToken:
		// The service answers with the caller's own records.
	case *api.Placement:
		v.From = s.text(v.From)
	case *api.Migration:
		v.Warnings = s.texts(v.Warnings)
	case *api.PromoteReport:
		v.Warnings = s.texts(v.Warnings)
		keep(s, &v.Others, func(o api.PromoteReport) bool { return s.Sees(o.Volume) })
	case *api.Announcement:
		keep(s, &v.Volumes, s.Sees)
	case *api.VMSnapshot:
		keep(s, &v.Volumes, s.Sees)
	case *api.VMRollback:
		keep(s, &v.Disks, func(d api.Rollback) bool { return s.Sees(d.Snapshot) })
		keep(s, &v.Kept, s.Sees)
		keep(s, &v.Detached, s.Sees)
	case *api.List:
		keep(s, &v.Volumes, func(v api.Volume) bool { return s.Sees(v.Name) })
	case *api.VMList:
		keep(s, &v.VMs, func(v api.VM) bool { return s.Sees(v.Name) })
	case *[]api.Network:
		keep(s, v, func(n api.Network) bool { return s.SeesNetwork(n.Name) })
	case *[]api.Flow:
		keep(s, v, func(f api.Flow) bool { return s.SeesNetwork(f.Network) })
	case *[]api.Address:
		keep(s, v, func(a api.Address) bool { return s.SeesNetwork(a.Network) })
	case *[]api.User:
		keep(s, v, func(u api.User) bool { return u.Name == s.user })
	case *api.NBD:
		keep(s, &v.Exports, func(e api.NBDExport) bool { return s.Sees(e.Name) })
	case *api.Volume:
		s.volume(v)
	case *api.Removal:
		s.volume(&v.Volume)
		keep(s, &v.PartOf, s.Sees)
	case *api.VM:
		s.vm(v)
		v.Warnings = s.texts(v.Warnings)
	case *[]api.VMUsage:
		keep(s, v, func(u api.VMUsage) bool { return s.Sees(u.VM) })
	case *api.VMRemoval:
		s.vmRemoval(v)
	case *api.VMHistory:
		for i := range v.Migrations {
			s.result(&v.Migrations[i])
			v.Migrations[i].Error = s.text(v.Migrations[i].Error)
		}
	case *api.Cluster:
		*v = places(v)
	case *api.Job:
		if v.Failure != nil {
			v.Failure = new(s.failure(*v.Failure))
		}
		if v.Result != nil {
			s.outcome(v.Result)
		}
	default:
		return s.scheduled(v) || s.protecting(v) || s.limiting(v) || s.space(v) || s.history(v) || s.backups(v)
	}
	return true
}

// outcome removes the hidden parts of a job's result, and all of one whose type is unknown.
func (s redactor) outcome(r *api.Result) {
	for _, field := range reflect.ValueOf(r).Elem().Fields() {
		if !field.IsZero() && !s.result(field.Interface()) {
			field.SetZero()
		}
	}
}

// seesPort reports whether the caller may see a port, written as NETWORK/PORT.
func (s redactor) seesPort(port string) bool { return s.SeesNetwork(path.Dir(port)) }

func (s redactor) vm(v *api.VM) {
	if v.Detail = s.text(v.Detail); !s.Sees(v.CDROM) {
		v.CDROM = ""
	}
	keep(s, &v.Disks, func(d api.VMDisk) bool { return d.Volume == "" || s.Sees(d.Volume) })
	s.snapshots(v)
	s.ifLost(v.IfLost)
	keep(s, &v.Nets, func(n api.VMNet) bool { return s.SeesNetwork(n.Network) })
}

// snapshots removes the hidden volumes from the snapshots of a VM.
func (s redactor) snapshots(v *api.VM) {
	for name, disks := range v.SnapshotDisks {
		keep(s, &disks, func(d api.VMDisk) bool { return s.Sees(d.Volume) })
		v.SnapshotDisks[name] = disks
	}
	for name, volumes := range v.IncompleteSnapshots {
		keep(s, &volumes, s.Sees)
		v.IncompleteSnapshots[name] = volumes
	}
}

func (s redactor) volume(v *api.Volume) {
	if !s.Sees(v.Base) {
		v.Base = ""
	}
	v.Warnings = s.texts(v.Warnings)
	v.Users = slices.Clone(v.Users)
	for i, u := range v.Users { // that it is in use is no secret, since a removal would tell
		if (u.Kind == api.UserVM || u.Kind == api.UserCD) && !s.Sees(u.Guest) {
			v.Users[i] = api.VolumeUser{Kind: u.Kind, Name: "a VM of another project", Volume: u.Volume, Writes: u.Writes}
		}
	}
	keep(s, &v.Clones, s.Sees)
	for i := range v.Snapshots {
		keep(s, &v.Snapshots[i].Clones, s.Sees)
	}
	if w := v.Where; w != nil {
		s.ifLost(w.IfLost)
		if w.Announced != nil {
			s.result(w.Announced)
		}
		keep(s, &w.Depends, func(d api.Dependency) bool { return s.Sees(d.Volume) })
		for i := range w.CanSwitchOff {
			w.CanSwitchOff[i].Reason = s.text(w.CanSwitchOff[i].Reason)
		}
	}
}

// places returns only the sites and hosts of a cluster, to which members of a project move things.
func places(c *api.Cluster) api.Cluster {
	out := api.Cluster{ID: c.ID, Site: c.Site, Host: c.Host, Majority: c.Majority, Groups: []api.Group{}}
	for _, site := range c.Sites {
		out.Sites = append(out.Sites, api.Site{Name: site.Name, ID: site.ID, Hosts: site.Hosts})
	}
	for _, h := range c.Hosts {
		shown := api.Peer{Name: h.Name, ID: h.ID, Site: h.Site, State: h.State, Here: h.Here, Reachable: h.Reachable, RTTMs: h.RTTMs, Witness: h.Witness}
		if h.Leaving != nil {
			shown.Leaving = &api.HostNotice{Why: "it is being drained", At: h.Leaving.At}
		}
		if h.LastError != "" { // the error itself has addresses
			shown.LastError = "it does not answer"
		}
		out.Hosts = append(out.Hosts, shown)
	}
	return out
}

// event reports whether the caller may see an event, and removes its hidden parts.
func (s redactor) event(e *api.Event) (seen bool) {
	if s.SeesAll() {
		return true
	}
	switch e.Kind {
	case api.EventGap:
		e.Text, seen = "events may be missing here", true
	case string(api.KindVolume), string(api.KindImage), string(api.KindSnapshot), string(api.KindFolder), api.EventVM, api.EventJob, api.EventCloud, api.EventAlert, api.EventBackup:
		seen = s.Sees(e.Subject)
	case api.EventNetwork, api.EventPort:
		network, _, _ := strings.Cut(e.Subject, "/")
		return s.SeesNetwork(network)
	case api.EventProject:
		seen = s.In(e.Subject) >= reader
	case api.EventAccount:
		seen = e.Subject == s.user
	}
	if !seen {
		return false
	}
	if s.foreign(e.Text) {
		e.Text = e.Kind + " " + e.Subject + " was changed"
	}
	e.Text, e.Fields = withoutLocations(e.Text), maps.Clone(e.Fields)
	maps.DeleteFunc(e.Fields, func(_, value string) bool { return s.foreign(value) || withoutLocations(value) != value })
	return true
}

func (s redactor) failure(e api.Error) api.Error {
	if s.foreign(e.Message) || s.foreign(e.Hint) {
		e.Message, e.Hint = e.Code+": "+concealed, "ask an admin of the cluster"
	}
	if message := withoutLocations(e.Message); message != e.Message {
		e.Message, e.Hint = message, "ask an admin of the cluster"
	}
	return e
}

func (s redactor) text(text string) string {
	if s.foreign(text) {
		return concealed
	}
	return withoutLocations(text)
}

// locations finds the paths of a host's files, and URLs. No name in a cluster begins with a slash.
var locations = regexp.MustCompile(`(^|[\s"'(=])(?:/|[a-z0-9]+://)[^\s"',;)]*[^\s"',;):]`)

// withoutLocations hides where a backup target is, which only those may know who see the whole cluster.
func withoutLocations(text string) string {
	before, reason, found := strings.Cut(text, "target ")
	if !found {
		return text
	}
	return before + "target " + locations.ReplaceAllString(reason, "${1}...")
}

// words finds the words of a text. A quoted name is one word.
var words = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'|[^\s,(]+`)

// foreign reports whether a text names something of a hidden project. Texts are searched, because the host
// that writes one does not know who will read it.
func (s redactor) foreign(text string) bool {
	return slices.ContainsFunc(words.FindAllString(text, -1), func(word string) bool {
		name := strings.TrimLeft(word, `"'`)
		return strings.Contains(name, "/") && !s.Sees(name) && s.projects.IsProject(caller.ProjectOf(name))
	})
}

// texts is text for each of a list.
func (s redactor) texts(list []string) (shown []string) {
	for _, text := range list {
		shown = append(shown, s.text(text))
	}
	return shown
}

func (s redactor) vmRemoval(v *api.VMRemoval) {
	v.Warnings = s.texts(v.Warnings)
	s.result(&v.VM)
	keep(s, &v.RemovedPorts, s.seesPort)
	keep(s, &v.KeptPorts, s.seesPort)
	keep(s, &v.Kept, s.Sees)
}
