package health

import (
	"fmt"
	"testing"

	"scstore/internal/api"
)

func TestForemost_KeepsIllVolumesBeforeBusyOnes(t *testing.T) {
	list := []api.VolumeTraffic{{Volume: "stalled", Stalled: true}, {Volume: "idle", LagSeconds: 1}, {Volume: "late", LagSeconds: 60}}
	for n := range 1000 {
		list = append(list, api.VolumeTraffic{Volume: fmt.Sprint(n), WrittenBytes: int64(n + 1)})
	}
	got := foremost(list)
	if len(got) != api.MaxTraffic || got[0].Volume != "late" || got[1].Volume != "stalled" || got[2].Volume != "999" {
		t.Errorf("got %d volumes, first %+v", len(got), got[:3])
	}
}
