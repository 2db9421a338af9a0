package bench

import (
	"bytes"
	"encoding/xml"
	"os"
	"testing"
	"time"

	"scstore"
)

func TestScatteringStep_VisitsEachBlockOnce(t *testing.T) {
	for _, blocks := range []int64{1, 2, 1000, 4096, 262_144, 3 << 20} {
		step := scatteringStep(blocks, scstore.BlockSize)
		if greatestDivisor(step, blocks) != 1 || step*scstore.BlockSize >= 1<<31 || blocks >= 1000 && step < 256 {
			t.Errorf("%d blocks get the step %d", blocks, step)
		}
	}
}

func TestQEMU_WritesOnlyItsPartOfAnExport(t *testing.T) {
	dir := t.TempDir()
	peer, err := startPeer(t.Context(), "nbdkit", dir, dir, 3*fillUnit)
	check(t, err)
	defer func() { check(t, peer.stop()) }()
	load := LoadOptions{OffsetBytes: fillUnit, WorkingSetBytes: fillUnit, Ops: fillUnit / scstore.BlockSize}
	_, err = qemuJobFor(peer, load.withDefaults()).run(t.Context())
	check(t, err)
	want := make([]byte, 3*fillUnit)
	copy(want[fillUnit:], bytes.Repeat([]byte{165}, fillUnit))
	got, err := os.ReadFile(peer.files)
	check(t, err)
	if !bytes.Equal(got, want) {
		t.Error("the file does not have the pattern in exactly its second MiB")
	}
}

//test:slow
func TestRun_MeasuresLocalFilesThroughQEMU(t *testing.T) {
	dir := t.TempDir()
	report, err := Run(t.Context(), Options{
		Dir: dir, Peers: []string{"nbdkit"}, QEMU: true, NoBare: true, NoFio: true, Rounds: 1,
		WriteTime: 50 * time.Millisecond, ReadTime: 50 * time.Millisecond, WorkingSetBytes: 16 << 20, ReadSetBytes: 8 << 20,
	})
	check(t, err)
	for _, goal := range qemuGoals() {
		names := []string{"nbdkit", Qcow2Name, RawName}
		if goal.Against != "nbdkit" {
			names = append(names, NullName)
		}
		for _, name := range names {
			if row := report.row(goal.Metric, name, ToolQEMU); row == nil || row.Median <= 0 {
				t.Errorf("%s of %s: %+v", goal.Metric, name, row)
			}
		}
	}
	var plot bytes.Buffer
	check(t, report.WritePlot(&plot))
	var drawn struct {
		Bars []struct{} `xml:"rect"`
	}
	check(t, xml.Unmarshal(plot.Bytes(), &drawn))
	if len(drawn.Bars) < 21 {
		t.Errorf("the plot has %d bars", len(drawn.Bars))
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left %v behind, %v", left, err)
	}
}
