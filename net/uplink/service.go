package uplink

import (
	"context"
	"encoding/binary"
	"net"
	"time"

	"github.com/miekg/dns"

	"scstore/net/vswitch"
)

const (
	resolvers = "/etc/resolv.conf"
	// askTimeout is how long each of the host's name servers has.
	askTimeout = 2 * time.Second
)

// Service is an overlay.Service: it passes questions for names on to the host's name servers, and tells the host's time.
func Service(ctx context.Context, q *vswitch.Question) []byte {
	if q.Service == vswitch.NTP {
		return tellTime(q.Payload, time.Now())
	}
	config, err := dns.ClientConfigFromFile(resolvers)
	if err != nil || len(config.Servers) == 0 {
		config = &dns.ClientConfig{Servers: []string{"127.0.0.1"}, Port: "53"} // as the C library does
	}
	return resolve(ctx, config, q.Payload, q.Room)
}

// resolve returns the first answer of the servers, in at most room bytes.
func resolve(ctx context.Context, config *dns.ClientConfig, payload []byte, room int) []byte {
	question := new(dns.Msg)
	if question.Unpack(payload) != nil || len(question.Question) != 1 {
		return nil
	}
	size := dns.MinMsgSize
	if extensions := question.IsEdns0(); extensions != nil {
		size = int(extensions.UDPSize())
	}
	answer := new(dns.Msg).SetRcode(question, dns.RcodeRefused)
	if kind := question.Question[0].Qtype; question.Opcode == dns.OpcodeQuery && kind != dns.TypeAXFR && kind != dns.TypeIXFR { // the servers may trust the host
		answer = forward(ctx, config, question)
	}
	answer.Truncate(min(size, room))
	answer.Truncated = answer.Truncated && len(answer.Answer) == 0 // the service has no TCP, and some addresses are enough
	packed, _ := answer.Pack()                                     // nil is no answer
	return packed
}

func forward(ctx context.Context, config *dns.ClientConfig, question *dns.Msg) *dns.Msg {
	ours := question.Copy()
	ours.Id = dns.Id() // a guest that knew it could forge the answer
	for _, server := range config.Servers {
		address := net.JoinHostPort(server, config.Port)
		answer, _, err := (&dns.Client{Timeout: askTimeout}).ExchangeContext(ctx, ours, address)
		if err == nil && answer.Truncated {
			answer, _, err = (&dns.Client{Net: "tcp", Timeout: askTimeout}).ExchangeContext(ctx, ours, address)
		}
		if err == nil && answer.Rcode != dns.RcodeServerFailure && answer.Rcode != dns.RcodeRefused {
			answer.Id = question.Id
			return answer
		}
	}
	return new(dns.Msg).SetRcode(question, dns.RcodeServerFailure)
}

// tellTime answers a client of NTP (RFC 4330 5); nil for anything else.
func tellTime(request []byte, now time.Time) []byte {
	const (
		length, client, server, stratum = 48, 3, 4, 10 // as for any clock of unknown quality
		since1900                       = 2_208_988_800
		precision                       = 256 - 20 // a microsecond, as a power of two
	)
	if len(request) < length || request[0]&7 != client {
		return nil
	}
	b := make([]byte, length)
	b[0], b[1], b[2], b[3] = request[0]&0x38|server, stratum, request[2], precision
	copy(b[12:], []byte{127, 127, 1, 1}) // its source: a local clock
	for _, at := range []int{16, 32, 40} {
		binary.BigEndian.PutUint64(b[at:], uint64(now.Unix()+since1900)<<32|uint64(now.Nanosecond())<<32/1e9)
	}
	copy(b[24:32], request[40:])
	return b
}
