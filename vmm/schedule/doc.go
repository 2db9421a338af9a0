// Package schedule decides where virtual machines should run. It has no I/O, goroutines, clock or randomness:
// a World goes in, and a Plan with a reason for every VM comes out. Package scheduler measures the world
// and carries the plan out. The simulations (sim, sim/days) use the same functions.
//
//	demand   who talks to a VM, smoothed: Meter
//	sets     VMs that move as one; rules that contradict each other
//	place    which hosts may take a VM, and in which order: Place
//	weigh    what a site would mean for a set: round trip, hosts, price
//	decide   the plan: Decide
//	pace     when a planned move may begin
//	leave    the VMs of a host that has a deadline: Leave
//	prices, hours   their texts
//
// The objective is the mean round trip of a set's clients, weighted by their traffic, and then the cost. Sites are
// few, so Decide compares all of them for one set at a time. It serves the sets with the greatest gain first, and
// counts each at its planned place from then on.
//
// Invariants:
//
//	I1 No planned move breaks a rule, or takes memory that a host lacks, at the planned places.
//	I2 The moves that are due belong to one set, and need no other move to happen before.
//	I3 Nothing is due without a majority, or for a VM whose host has no fresh measurements.
//	I4 Equal worlds give equal plans.
//
// Sources: Z. Shen et al., Follow the Sun through the Clouds, SoCC 2016, for the idea; S. Shastri and D. Irwin,
// HotSpot, SoCC 2017, for weighing a saving against the cost of the move.
package schedule
