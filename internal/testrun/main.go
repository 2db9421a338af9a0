// Command testrun runs the tests for the Makefile, in named parts (parts.go).
//
//	testrun [-seed N] [-packages PATTERNS] TARGET|PART...
//
// It goes on after a part that fails. It ends with a table of the parts, and with each failed test, its first error and
// the command that repeats it. A test that is skipped, or that does not run, has failed. No test runs twice.
package main

import (
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"text/tabwriter"
	"time"
)

func main() {
	seed := flag.Uint64("seed", 0, "seed of the random inputs and of the order (default: 1 for quick parts, else a new one)")
	packages := flag.String("packages", "./...", "run only the tests of these packages")
	flag.Parse()
	chosen, err := choose(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(2)
	}
	r := runner{patterns: strings.Fields(*packages), seed: *seed, fresh: 2 + rand.Uint64N(1e9)}
	var results []result
	for _, p := range chosen {
		results = append(results, r.run(p))
	}
	if !summarize(os.Stdout, results) {
		os.Exit(1)
	}
}

// result is the outcome of a part.
type result struct {
	part     string
	took     time.Duration
	passed   int // tests and subtests
	failures []failure
}

// summarize prints the results, and reports whether all is well.
func summarize(w io.Writer, results []result) bool {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nPART\tTIME\tPASSED\tFAILED")
	passed, failed := 0, 0
	for _, r := range results {
		fmt.Fprintf(table, "%s\t%v\t%d\t%d\n", r.part, r.took.Round(time.Second), r.passed, len(r.failures))
		passed, failed = passed+r.passed, failed+len(r.failures)
	}
	_ = table.Flush() // the exit code has the result too
	fmt.Fprintf(w, "\n%d passed, %d failed\n", passed, failed)
	for _, r := range results {
		for _, f := range r.failures {
			fmt.Fprintf(w, "\nFAIL %s: %s %s\n  error:  %.400s\n  repeat: %s\n", r.part, f.folder, f.name, f.firstError, f.repeat)
		}
	}
	return passed > 0 && failed == 0
}
