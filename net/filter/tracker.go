package filter

import (
	"cmp"
	"time"

	"scstore"
)

// MaxFlows is how many connections a port has. At the limit, those that have ended or were never answered make
// room; without any, new ones are refused.
const MaxFlows = 1 << 14

// How long a connection is remembered after its last packet.
const (
	unansweredLife = 30 * time.Second
	closingLife    = 2 * time.Minute
	datagramLife   = 3 * time.Minute
	tcpLife        = 5 * 24 * time.Hour
)

// maxTried is how many connections are checked to make room for one.
const maxTried = 64

// Flow is a connection.
type Flow struct {
	Key
	Via              scstore.DiskID // the host through which it passes; empty inside the network
	Out              bool           // the port has begun it
	Answered, Closed bool
	Kind             uint16        `json:",omitempty"` // of ICMP other than pings: 256 * type + code
	Until            time.Duration // when it is forgotten
}

type flow struct {
	Flow
	allowedBy *Policy
}

// Tracker has the connections of one port. Times are on one clock that never goes back. The zero value has
// none. Not safe for concurrent use.
type Tracker struct {
	flows map[Key]*flow
	// awaited is until when the connections from the port's last host may still come. Until then a connection
	// that is not known must not leave here: its peer would see another address, and reset it.
	awaited time.Duration
}

// Await says that the port has come from another host, which will send its connections before a certain time.
func (t *Tracker) Await(until time.Duration) { t.awaited = until }

// Export returns the connections, each with the time that it has left.
func (t *Tracker) Export(now time.Duration) (list []Flow) {
	for _, f := range t.flows {
		if left := f.Flow; now < f.Until && !f.Fragments {
			left.Until -= now
			list = append(list, left)
		}
	}
	return list
}

// Import takes over the result of another tracker's Export. It can be repeated.
func (t *Tracker) Import(list []Flow, now time.Duration) {
	t.awaited = 0
	for _, f := range list {
		f.Until = now + min(f.Until, tcpLife)
		t.add(&flow{Flow: f}, now)
	}
}

// Sends decides about an IPv4 packet of the port. via is the host through which it leaves the network.
func (t *Tracker) Sends(p *Policy, b []byte, now time.Duration) (via scstore.DiskID, ok bool) {
	return t.pass(p, b, true, path{}, now)
}

// SendsInside is Sends for a packet that goes to another port, whatever its address is.
func (t *Tracker) SendsInside(p *Policy, b []byte, now time.Duration) bool {
	_, ok := t.pass(p, b, true, path{port: true}, now)
	return ok
}

// path is how a packet travels.
type path struct {
	port bool           // between two ports
	from scstore.DiskID // the host through which it has entered
}

// Receives decides about an IPv4 packet for the port. via is the host through which it has entered the network;
// empty if another port has sent it.
func (t *Tracker) Receives(p *Policy, b []byte, via scstore.DiskID, now time.Duration) bool {
	_, ok := t.pass(p, b, false, path{via == "", via}, now)
	return ok
}

func (t *Tracker) pass(p *Policy, b []byte, out bool, by path, now time.Duration) (via scstore.DiskID, ok bool) {
	k, ok := parse(b)
	var f *flow
	switch {
	case !ok:
	case k.later:
		f = t.known(k.fragments(out), now)
	case k.quoted != nil:
		if about, ok := parse(k.quoted); ok && (!out || about.from == k.to) {
			f = t.allowed(p, about.key(!out), now)
		}
	default:
		if f = t.allowed(p, k.key(out), now); f == nil || k.protocol == tcp && !k.answers {
			f = t.begin(p, &k, out, by, now)
		}
		if f != nil {
			f.touch(&k, out, now)
		}
	}
	if f == nil {
		return "", false
	}
	if k.more && !k.later {
		t.add(&flow{Key: k.fragments(out), Via: f.Via, Until: now + unansweredLife}, now)
	}
	return f.Via, true
}

func (t *Tracker) known(k Key, now time.Duration) *flow {
	if f := t.flows[k]; f != nil && now < f.Until {
		return f
	}
	return nil
}

// allowed returns a known connection, unless the rules have changed against it.
func (t *Tracker) allowed(p *Policy, k Key, now time.Duration) *flow {
	f := t.known(k, now)
	if f != nil && f.allowedBy != p && !f.judge(p) {
		delete(t.flows, k)
		return nil
	}
	return f
}

func (f *flow) judge(p *Policy) bool {
	port := f.Port
	if f.Protocol == icmp {
		port = cmp.Or(f.Kind, echo<<8)
	} else if f.Out {
		port = f.PeerPort
	}
	f.allowedBy = p
	return p.allows(p.near(f.Peer) || p.Foreign && f.Via == "", f.Out, f.Protocol, port, f.Peer)
}

// begin returns the connection of a packet that belongs to no known one, or nil. That may be an old connection:
// this host forgets them when it restarts.
func (t *Tracker) begin(p *Policy, k *packet, out bool, by path, now time.Duration) *flow {
	f := &flow{Key: k.key(out), Out: out, Kind: k.kind}
	outside, awaited := !p.near(f.Peer) && (!p.Foreign || !by.port), now < t.awaited
	switch {
	case !outside:
	case out && k.answers && awaited, p.Exit == "":
		return nil
	case !out && !p.Public && by.from != "" && (k.answers || k.protocol != tcp): // only answers pass a gateway
		f.Via, f.Out = by.from, true
	default:
		f.Via = p.Exit
	}
	if !f.judge(p) {
		if f.Out = !f.Out; outside || !out || !k.answers || !f.judge(p) { // it may answer a connection that a rule has let in
			return nil
		}
	}
	if awaited && !out && outside && !p.Public { // the port's last host may have forwarded it
		return f
	}
	if !t.add(f, now) {
		return nil
	}
	return f
}

// touch counts a packet.
func (f *flow) touch(k *packet, out bool, now time.Duration) {
	f.Answered, f.Closed = f.Answered || out != f.Out, f.Closed || k.flags&(fin|reset) != 0
	switch {
	case !f.Answered:
		f.Until = now + unansweredLife
	case f.Closed:
		f.Until = now + closingLife
	case f.Protocol == tcp:
		f.Until = now + tcpLife
	default:
		f.Until = now + datagramLife
	}
}

// add reports whether there was room (I3).
func (t *Tracker) add(f *flow, now time.Duration) bool {
	if t.flows == nil {
		t.flows = map[Key]*flow{}
	}
	full, tried := len(t.flows) >= MaxFlows && t.flows[f.Key] == nil, 0
	for k, old := range t.flows {
		if !full || tried == maxTried {
			break
		}
		if tried++; now >= old.Until || old.Closed || !old.Answered {
			delete(t.flows, k)
			full = false
		}
	}
	if !full {
		t.flows[f.Key] = f
	}
	return !full
}

// Uses reports whether an open TCP connection passes through a host. Other flows end by their silence alone, so it is
// unknown whether anybody would miss them.
func (t *Tracker) Uses(via scstore.DiskID, now time.Duration) bool {
	for _, f := range t.flows {
		if f.Via == via && f.Protocol == tcp && f.Answered && !f.Closed && now < f.Until {
			return true
		}
	}
	return false
}
