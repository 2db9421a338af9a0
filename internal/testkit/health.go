package testkit

import (
	"encoding/json"
	"regexp"
)

// A host warns if its file system is nearly full. In a test's temporary folder, that describes the machine and not
// the code, so a host with this warning and no other one counts as healthy.
const spaceWarning = `little space: \d+ MiB of \d+ MiB are free`

var (
	noProblem  = regexp.MustCompile(`^(` + spaceWarning + `)?$`)
	noFindings = regexp.MustCompile(`(?m)^checked .*, (0 findings|1 findings?\nwarning: .*: ` + spaceWarning + `)$`)
)

// NoProblem reports whether the problem in a host's status is that of a healthy host.
func NoProblem(problem string) bool { return noProblem.MatchString(problem) }

// NoFindings reports whether the output of scstore doctor, text or JSON, is that of a healthy host.
func NoFindings(output string) bool {
	var report struct{ Findings []struct{ Message string } }
	if json.Unmarshal([]byte(output), &report) != nil {
		return noFindings.MatchString(output)
	}
	if len(report.Findings) == 1 {
		return NoProblem(report.Findings[0].Message)
	}
	return report.Findings != nil && len(report.Findings) == 0 // programs expect a list, never null
}
