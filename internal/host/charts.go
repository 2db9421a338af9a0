package host

import (
	"context"
	"path/filepath"

	"scstore"
	"scstore/internal/cluster/charts"
)

// chartsName is the file with the past load of the host and its VMs.
const chartsName = "charts"

// serveCharts begins to record the load.
func (h *Host) serveCharts() {
	recorder := charts.Open(filepath.Join(h.o.Dir, chartsName), h.log)
	h.Charting = &charts.Service{
		Recorder: recorder, Here: string(h.cluster.Site()) + "/" + h.cluster.Host(), Others: h.Others,
		IDOf: func(name string) (charts.ID, error) { return h.IDOfVM(name) },
	}
	if !h.o.Setup {
		h.background(func(ctx context.Context) { recorder.Serve(ctx, h.readLoad) })
	}
}

// readLoad reads the counters of the host and of the VMs that run on it.
func (h *Host) readLoad(ctx context.Context) map[charts.ID]charts.Reading {
	own := charts.ReadMachine()
	var inUse []scstore.VolumeID
	for _, t := range h.replicas.Traffic() {
		own.ReadBytes, own.WrittenBytes, inUse = own.ReadBytes+t.ReadBytes, own.WrittenBytes+t.WrittenBytes, append(inUse, t.ID)
	}
	for _, peer := range h.cluster.Net().Status() {
		own.SentBytes, own.ReceivedBytes = own.SentBytes+int64(peer.SentBytes), own.ReceivedBytes+int64(peer.ReceivedBytes)
	}
	own.UsedBytes, own.AvailableBytes, own.Lag = new(h.blocks.Stats().LiveBytes), new(max(h.blocks.Room(), 0)), h.replicas.Lag(inUse)
	all := map[charts.ID]charts.Reading{{}: own}
	if h.machines == nil {
		return all
	}
	for _, vm := range h.Samples(ctx) {
		all[vm.ID] = charts.Reading{
			CPU: vm.CPU, MemoryBytes: &vm.MemoryBytes, ReadBytes: vm.ReadBytes, WrittenBytes: vm.WrittenBytes, Requests: vm.Requests, Waited: vm.Waited,
			SentBytes: vm.SentBytes, ReceivedBytes: vm.ReceivedBytes, Lag: h.replicas.Lag(vm.Volumes),
		}
	}
	return all
}
