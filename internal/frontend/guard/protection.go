package guard

import "scstore/internal/api"

// protecting removes the hidden parts of verdicts and default placements.
func (s redactor) protecting(v any) (known bool) {
	switch v := v.(type) {
	case *api.Safety: // the service has counted and listed only the caller's own
		keep(s, &v.Down, func(api.Verdict) bool { return true })
	case *[]api.GradedVM:
		keep(s, v, func(each api.GradedVM) bool { return s.Sees(each.VM) })
	case *[]api.Verdict:
		keep(s, v, func(each api.Verdict) bool { return s.Sees(each.Name) })
	case *api.Verdict:
		if !s.Sees(v.Name) { // the volume is a disk of a VM in another project
			v.Name, v.Backup = "", nil
		}
		keep(s, &v.LostSnapshots, s.Sees)
		v.Text = v.Describe()
	case *[]api.Default:
		keep(s, v, func(d api.Default) bool { return d.Folder == "/" || s.Sees(d.Folder) })
	case *api.Default:
		v.Warnings = s.texts(v.Warnings)
	default:
		return false
	}
	return true
}

func (s redactor) ifLost(v *api.IfLost) {
	if v != nil {
		s.protecting(&v.Host)
		s.protecting(&v.Site)
	}
}
