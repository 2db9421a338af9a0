// Package monitor has the commands that watch, check and measure hosts: status, top, events, job, doctor, scrub, support
// and bench.
package monitor
