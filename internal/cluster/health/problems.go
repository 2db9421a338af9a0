package health

import (
	"fmt"
	"slices"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/propagate/quicnet"
)

// skewLimit is the difference between hosts' clocks beyond which it is a problem.
const skewLimit = 2 * time.Second

func hostProblems(st cluster.Status) (list []string) {
	if st.Notice != "" {
		list = append(list, st.Notice+": either one of the two hosts listens on the wrong address, or this host was a member of that cluster and has to join again")
	}
	for _, h := range st.Hosts {
		switch {
		case h.Here || h.Strayed || h.State == meta.HostRemoved:
		case !h.Reachable && h.LastErr != nil:
			list = append(list, fmt.Sprintf("host %s of site %s is not reachable: %v", h.Name, h.Site, h.LastErr))
		case h.State == meta.HostJoining:
			list = append(list, fmt.Sprintf("host %s of site %s is still joining", h.Name, h.Site))
		}
	}
	return list
}

// strayedProblems lists the hosts with another history, which lead to most other problems.
func strayedProblems(st cluster.Status) (list []string) {
	for _, h := range st.Hosts {
		if !h.Here && h.Strayed && h.State != meta.HostRemoved {
			list = append(list, strayed(h))
		}
	}
	return list
}

// strayed describes a host whose history differs from this host's.
func strayed(h cluster.HostStatus) string {
	return fmt.Sprintf("host %s of site %s has a different history than this host: a host was restored from an older copy of its folder", h.Name, h.Site)
}

// clockProblems lists the hosts with wrong wall clocks. If this host's clock differs from
// those of most others, this host's is the wrong one.
func clockProblems(st cluster.Status) (list []string) {
	var skews []time.Duration
	for _, h := range st.Hosts {
		if !h.Here && h.State != meta.HostRemoved && h.Heard {
			skews = append(skews, h.Skew)
		}
	}
	slices.Sort(skews)
	own := time.Duration(0) // by how much this host's clock is ahead
	if n := len(skews); n >= 2 && skews[n-1]-skews[0] <= skewLimit && (skews[0] > skewLimit || skews[n-1] < -skewLimit) {
		own = -skews[n/2]
		list = append(list, fmt.Sprintf("the clock of this host is %s those of the other hosts", quicnet.Apart(own)))
	}
	for _, h := range st.Hosts {
		if !h.Here && h.State != meta.HostRemoved && h.Heard && (h.Skew+own).Abs() > skewLimit {
			list = append(list, fmt.Sprintf("the clock of host %s is %s this host's", h.Name, quicnet.Apart(h.Skew)))
		}
	}
	return list
}

// checkPasts lists the hosts whose history differs from this host's.
func checkPasts(st cluster.Status) (findings []api.Finding) {
	for _, h := range st.Hosts {
		if h.Strayed && !h.Here && h.State != meta.HostRemoved {
			findings = append(findings, api.Finding{
				Severity: api.SeverityError, Subject: "host " + h.Name, Message: strayed(h),
				Hint: "the host that disagrees with the majority stops with exit code 11; follow the instructions in its log",
			})
		}
	}
	return findings
}

// checkClocks warns of wrong wall clocks. They delay nothing, but certificates fail if a
// clock is far off.
func checkClocks(st cluster.Status) (findings []api.Finding) {
	for _, problem := range clockProblems(st) {
		findings = append(findings, api.Finding{
			Severity: api.SeverityWarning, Subject: "clock", Message: problem,
			Hint: "synchronize the clocks of all hosts with NTP; hosts whose clocks are far apart refuse each other's certificates",
		})
	}
	return findings
}

// checkHosts warns of hosts that do not respond, of hosts of another cluster that answer at a
// member's address, and of another cluster that expects one of its members at this host's
// address.
func checkHosts(st cluster.Status) (findings []api.Finding) {
	add := func(message, hint string) {
		findings = append(findings, api.Finding{Severity: api.SeverityWarning, Subject: "cluster", Message: message, Hint: hint})
	}
	if st.Notice != "" {
		add(st.Notice, "if this host was a member of that cluster, stop it, empty its folder and join again with "+shell.Host().Join()+"; otherwise listen on another port")
	}
	for _, h := range st.Hosts {
		if h.Here || h.State == meta.HostRemoved || h.Reachable || h.LastErr == nil {
			continue
		}
		hint := "start it; if the host is permanently lost, remove it: scstore host remove " + h.Name
		if quicnet.IsForeign(h.LastErr) {
			hint = fmt.Sprintf("if its folder was lost, remove the host (scstore host remove %s), empty its new folder and join again with %s", h.Name, shell.Host().Join())
		}
		add(fmt.Sprintf("host %s of site %s is not reachable: %v", h.Name, h.Site, h.LastErr), hint)
	}
	return findings
}
