// Package rules decides what a history policy keeps: which restore points and scheduled snapshots stay, which point a
// time stands for, and when a change of a locked policy takes effect. It is a core, without I/O and without a clock.
//
// Invariants:
//
//	I1 Neither the passing of wall-clock time nor a change of the clock makes a restore point go: see Thin.
//	I2 A new snapshot never takes the place of an older one of the same period: see Retain.
//	I3 Until its delay is over, a change keeps everything that the locked policy before it has kept: see Setting.Change.
package rules

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"scstore"
)

const day = 24 * time.Hour

// The bounds of a policy.
const (
	MaxKeep      = 366 * day // also of a lock's delay, and of the time between two drills
	MaxScheduled = 512       // snapshots of all periods together
	MinBytes     = 1 << 20   // of a cap
	MinDrill     = time.Minute
)

// Grace is how long the trash and restore points are kept without a policy.
const Grace = day

// Without a cap of its own, a history may take defaultCapFactor times the size of its volumes, and at least defaultCapBytes.
const (
	defaultCapFactor = 3
	defaultCapBytes  = 8 << 30
)

// Policy says which past states of a volume or a VM are kept. The zero value keeps none. It is stored as JSON, so the
// names of its fields there must not change.
type Policy struct {
	KeepMs   int64 `json:"keep_ms,omitempty"`   // of restore points, and of the trash
	MaxBytes int64 `json:"max_bytes,omitempty"` // that only restore points show; 0: see Cap

	Hourly  int    `json:"hourly,omitempty"` // how many periods keep a snapshot
	Daily   int    `json:"daily,omitempty"`
	Weekly  int    `json:"weekly,omitempty"`
	Monthly int    `json:"monthly,omitempty"`
	Zone    string `json:"zone,omitempty"` // in which the periods begin

	DrillEveryMs int64  `json:"drill_every_ms,omitempty"`
	DrillPort    uint16 `json:"drill_port,omitempty"` // 0: a drill waits for the guest's agent

	LockMs int64 `json:"lock_ms,omitempty"` // the delay of changes that keep less
}

// IsZero reports whether there is no policy.
func (p Policy) IsZero() bool { return p == Policy{} }

// Schedules reports whether the policy asks for named snapshots.
func (p Policy) Schedules() bool { return p.Hourly+p.Daily+p.Weekly+p.Monthly > 0 }

// TrashMs returns how long something stays in the trash that is removed under the policy.
func (p Policy) TrashMs() int64 { return max(cmp.Or(p.KeepMs, Grace.Milliseconds()), p.LockMs) }

// Cap returns how many bytes the restore points of volumes of some size may take.
func (p Policy) Cap(sizeBytes int64) int64 {
	return cmp.Or(p.MaxBytes, max(defaultCapFactor*sizeBytes, defaultCapBytes))
}

// Check returns why a policy cannot be followed. It does not check the zone. Errors: ErrInvalid.
func (p Policy) Check() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), scstore.ErrInvalid)
	}
	outside := func(ms int64, least time.Duration) bool {
		return ms != 0 && (ms < least.Milliseconds() || ms > MaxKeep.Milliseconds())
	}
	switch {
	case outside(p.KeepMs, time.Second), outside(p.LockMs, time.Second):
		return invalid("the time to keep and the delay of a lock must be between a second and %d days", MaxKeep/day)
	case outside(p.DrillEveryMs, MinDrill):
		return invalid("the time between two drills must be between a minute and %d days", MaxKeep/day)
	case min(p.Hourly, p.Daily, p.Weekly, p.Monthly) < 0, max(p.Hourly, p.Daily, p.Weekly, p.Monthly, p.Hourly+p.Daily+p.Weekly+p.Monthly) > MaxScheduled:
		return invalid("a schedule keeps between 0 and %d snapshots in all", MaxScheduled)
	case p.KeepMs == 0 && !p.Schedules() && p.DrillEveryMs == 0:
		const hint = "set a retention time or a schedule, as in scstore history set NAME --keep 7d --daily 7, " +
			"or remove the policy with scstore history unset"
		return scstore.Hint(invalid("it keeps nothing"), hint)
	case p.MaxBytes != 0 && p.MaxBytes < MinBytes:
		return scstore.Hint(invalid("a cap of %d bytes is less than 1 MiB", p.MaxBytes), "write the size with a unit, such as 50G")
	case p.MaxBytes != 0 && p.KeepMs == 0:
		return scstore.Hint(invalid("a maximum size applies only to restore points, but the policy keeps none"), "add a retention time, as in scstore history set NAME --keep 7d --max-size 50G")
	case p.Zone != "" && !p.Schedules():
		return scstore.Hint(invalid("a time zone has no effect without a schedule"), "add an hourly, daily, weekly or monthly schedule, as in scstore history set NAME --daily 7 --zone ZONE")
	case p.DrillPort != 0 && p.DrillEveryMs == 0:
		return scstore.Hint(invalid("a port has no effect without drills"), "add a drill interval, as in scstore history set NAME --keep 7d --drill-every 1w --drill-port PORT")
	}
	return nil
}

// With returns a policy that keeps all that p keeps, and all that q keeps. Where two values cannot be compared, that of p
// stays: another zone has other periods, and the default cap depends on the volume.
func (p Policy) With(q Policy) Policy {
	if p.KeepMs == 0 || p.MaxBytes != 0 && q.MaxBytes > p.MaxBytes {
		p.MaxBytes = q.MaxBytes
	}
	if p.DrillEveryMs == 0 || q.DrillEveryMs != 0 && q.DrillEveryMs <= p.DrillEveryMs {
		p.DrillEveryMs, p.DrillPort = q.DrillEveryMs, q.DrillPort
	}
	p.KeepMs, p.LockMs, p.Zone = max(p.KeepMs, q.KeepMs), max(p.LockMs, q.LockMs), cmp.Or(p.Zone, q.Zone)
	p.Hourly, p.Daily, p.Weekly, p.Monthly = max(p.Hourly, q.Hourly), max(p.Daily, q.Daily), max(p.Weekly, q.Weekly), max(p.Monthly, q.Monthly)
	return p
}

// Join is With, in which a locked policy has precedence.
func Join(p, q Policy) Policy {
	if p.LockMs == 0 && q.LockMs > 0 {
		p, q = q, p
	}
	return p.With(q)
}

// Setting is a policy with the change that waits for the delay of its lock.
type Setting struct {
	Policy   Policy `json:"policy"`
	Next     Policy `json:"next,omitzero"`        // zero with NextAtMs: the policy is removed then
	NextAtMs int64  `json:"next_at_ms,omitempty"` // 0: no change waits
}

// At returns the setting after the change that is due at a time.
func (s Setting) At(nowMs int64) Setting {
	if s.NextAtMs != 0 && nowMs >= s.NextAtMs {
		return Setting{Policy: s.Next}
	}
	return s
}

// Final returns the policy that holds once no change waits.
func (s Setting) Final() Policy { return s.At(s.NextAtMs).Policy }

// Change returns the setting after a request for another policy. What keeps more takes effect at once. What keeps less
// waits for the delay of the lock, which begins anew unless the same change waits already. The caller has applied At.
func (s Setting) Change(wanted Policy, nowMs int64) Setting {
	both := s.Policy.With(wanted)
	switch {
	case s.Policy.LockMs == 0, both == wanted:
		return Setting{Policy: wanted}
	case s.NextAtMs != 0 && s.Next == wanted:
		return s
	}
	return Setting{Policy: both, Next: wanted, NextAtMs: nowMs + s.Policy.LockMs}
}

// Encode returns the stored form; empty for no policy.
func (s Setting) Encode() string {
	if s.Policy.IsZero() {
		return ""
	}
	text, _ := json.Marshal(s) // it has only numbers and texts
	return string(text)
}

// Decode is the reverse of Encode. It ignores the fields of later releases.
func Decode(text string) (s Setting) {
	if text == "" || json.Unmarshal([]byte(text), &s) != nil {
		return Setting{}
	}
	return s
}
