package backup

import (
	"slices"
	"testing"
	"time"

	"scstore/internal/backup/archive"
)

func TestFitting_DoubtsTimesThatGoBack(t *testing.T) {
	hour := time.Hour.Milliseconds()
	for name, c := range map[string]struct {
		hours []int64 // of the backups, in the order in which they were made
		atMs  int64
		want  []int64 // one is a choice, and two are a refusal
	}{
		"a right clock":                 {[]int64{10, 12, 14}, 13 * hour, []int64{12}},
		"behind, and before the change": {[]int64{10, 12, 3}, 11 * hour, []int64{3, 10}},
		"behind, and after the change":  {[]int64{10, 12, 3}, 13 * hour, []int64{3, 12}},
		"behind, without a time":        {[]int64{10, 12, 3}, anyTime, []int64{3}},
		"set right again":               {[]int64{10, 3, 14}, 15 * hour, []int64{14}},
		"ahead for a while":             {[]int64{10, 90, 14}, 15 * hour, []int64{14, 10}},
	} {
		var line []archive.Backup
		for _, h := range c.hours {
			line = append(line, archive.Backup{AtMs: h * hour})
		}
		var got []int64
		for _, fit := range meant(fitting(line, c.atMs), nil, "") {
			got = append(got, fit.Backup.AtMs/hour)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A cluster and a copy of it both back a volume up, and one of them then gives its name to a new volume.
func TestMeant_AnotherHolderOfTheNameDoesNotDecideBetweenTwoTimelines(t *testing.T) {
	made := func(series byte, order uint64) candidate {
		backup := archive.Backup{Series: archive.SeriesID{series}, AtMs: int64(order)}
		return candidate{Manifest: &archive.Manifest{Backup: backup, Lineage: &archive.Lineage{LogIndex: order}}}
	}
	for name, c := range map[string]struct {
		list []candidate
		want []int64
	}{
		"it came between them": {[]candidate{made(1, 10), made(2, 20), made(1, 30)}, []int64{10, 30}},
		"it came after both":   {[]candidate{made(1, 10), made(1, 20), made(2, 30)}, []int64{30}},
		"it came before both":  {[]candidate{made(2, 10), made(1, 20), made(1, 30)}, []int64{20, 30}},
	} {
		var got []int64
		for _, fit := range meant(c.list, nil, "") {
			got = append(got, fit.Backup.AtMs)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestChoice_TwoBackupsWithOneShortIDAreAmbiguous(t *testing.T) {
	genuine := archive.Backup{Sum: archive.Sum{1, 2, 3, 4, 5, 6, 7}}
	forged := archive.Backup{Sum: archive.Sum{1, 2, 3, 4, 5, 6, 8}, AtMs: 1}
	for id, want := range map[string]int{genuine.ShortID(): 2, genuine.FullID(): 1, genuine.ShortID()[:4]: 0} {
		ch := &choice{}
		ch.req.ID = id
		list, err := ch.fittingOn(t.Context(), &archive.Shelf{Backups: []archive.Backup{genuine, forged}})
		if err != nil || len(list) != want {
			t.Errorf("id %s fits %d backups, want %d: %v", id, len(list), want, err)
		}
	}
}
