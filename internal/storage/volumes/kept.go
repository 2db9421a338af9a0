package volumes

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/replica/core"
)

// keptFor says why this host keeps positions of a volume. Positions with the same reason share an entry.
func (st *state) keptFor(id scstore.VolumeID) (list []api.KeptFor) {
	keeps := st.Replicas.Kept(id)
	group := func(a, b core.Keep) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Disk, b.Disk))
	}
	slices.SortFunc(keeps, func(a, b core.Keep) int { return cmp.Or(group(a, b), b.At.Compare(a.At)) })
	keeps = slices.Compact(keeps)
	for i, k := range keeps {
		if i == 0 || group(keeps[i-1], k) != 0 {
			list = append(list, api.KeptFor{Reason: k.Reason.String(), Priority: k.Priority.String(), Whole: true, Newest: k.At})
		}
		last := &list[len(list)-1]
		if last.Positions, last.Whole = last.Positions+1, last.Whole && k.Whole; k.Disk != "" {
			last.Host = st.hostName(k.Disk)
		}
	}
	return list
}
