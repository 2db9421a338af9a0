package charts

import (
	"time"

	"github.com/prometheus/procfs"

	"scstore/internal/api"
)

// Reading has the counters and levels of a VM or a host at one moment.
type Reading struct {
	// These count up from an arbitrary start.
	CPU                      time.Duration
	ReadBytes, WrittenBytes  int64
	SentBytes, ReceivedBytes int64
	Requests                 int64 // of a VM to its disks
	Waited                   time.Duration

	// These are nil if they are unknown.
	MemoryBytes, UsedBytes, AvailableBytes *int64
	Lag                                    *time.Duration
}

// ReadMachine returns the processor time and the memory that all programs of this computer use. Source: proc(5).
func ReadMachine() (r Reading) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return r
	}
	if stat, err := proc.Stat(); err == nil {
		c := stat.CPUTotal // User and Nice include the time of guests
		r.CPU = time.Duration((c.User + c.Nice + c.System + c.IRQ + c.SoftIRQ) * float64(time.Second))
	}
	if m, err := proc.Meminfo(); err == nil && m.MemTotal != nil && m.MemAvailable != nil {
		r.MemoryBytes = new(int64(*m.MemTotal-*m.MemAvailable) << 10)
	}
	return r
}

func (r Reading) levels() sample {
	s := sample{}
	for f, level := range map[figure]*int64{memory: r.MemoryBytes, used: r.UsedBytes, available: r.AvailableBytes} {
		if level != nil {
			s[f] = float64(*level)
		}
	}
	if r.Lag != nil {
		s[lag] = api.Milliseconds(*r.Lag)
	}
	return s
}

// samplesBetween returns the samples for two rounds of readings. A counter that has started again leaves a gap (I2). The
// latency of the host is that of all requests of its VMs.
func samplesBetween(before, now map[ID]Reading, elapsed time.Duration) map[ID]sample {
	all := map[ID]sample{}
	var total Reading
	for id, r := range now {
		s := r.levels()
		all[id] = s
		old, known := before[id]
		if !known || r.CPU < old.CPU {
			continue
		}
		if r.CPU > 0 {
			s[cpus] = float64(r.CPU-old.CPU) / float64(elapsed)
		}
		for f, bytes := range map[figure]int64{
			read: r.ReadBytes - old.ReadBytes, written: r.WrittenBytes - old.WrittenBytes, sent: r.SentBytes - old.SentBytes, received: r.ReceivedBytes - old.ReceivedBytes,
		} {
			if bytes >= 0 {
				s[f] = float64(bytes) / elapsed.Seconds()
			}
		}
		if requests, waited := r.Requests-old.Requests, r.Waited-old.Waited; requests > 0 && waited >= 0 {
			s[latency] = api.Milliseconds(waited) / float64(requests)
			total.Requests, total.Waited = total.Requests+requests, total.Waited+waited
		}
	}
	if host := all[ID{}]; host != nil && total.Requests > 0 {
		host[latency] = api.Milliseconds(total.Waited) / float64(total.Requests)
	}
	return all
}
