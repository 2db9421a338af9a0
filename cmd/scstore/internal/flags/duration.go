package flags

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"scstore/internal/base/userinput"
)

// Duration is the value of a flag: what time.ParseDuration takes, or what userinput.Duration takes.
type Duration time.Duration

// DurationVar defines a flag. Its default is the present value of d.
func DurationVar(f *pflag.FlagSet, d *time.Duration, name, usage string) {
	f.Var((*Duration)(d), name, usage)
}

// Set parses the text.
func (d *Duration) Set(text string) error {
	if parsed, ok := userinput.Duration(text); ok {
		*d = Duration(parsed)
		return nil
	}
	text, factor := strings.ReplaceAll(text, " ", ""), time.Duration(1)
	if days, ok := strings.CutSuffix(text, "d"); ok {
		text, factor = days+"h", 24
	}
	parsed, err := time.ParseDuration(text)
	if err != nil || parsed*factor/factor != parsed {
		return errors.New("write a number and its unit, such as 30s, 5m, 12h or 2d")
	}
	*d = Duration(parsed * factor)
	return nil
}

// String returns the value as text that Set takes.
func (d *Duration) String() string {
	if *d == 0 {
		return "0" // which the help text leaves out
	}
	return time.Duration(*d).String()
}

// Type names the value in the help text.
func (d *Duration) Type() string { return "duration" }

// OrNever returns the value of a flag that sets d to a duration, or to a negative one for "never".
func OrNever(d *time.Duration) pflag.Value { return orNever{d} }

// orNever is the flag for a duration that may be never, which is negative.
type orNever struct{ d *time.Duration }

// Set parses the text.
func (f orNever) Set(text string) error {
	if strings.EqualFold(strings.TrimSpace(text), "never") {
		*f.d = -time.Millisecond
		return nil
	}
	return (*Duration)(f.d).Set(text)
}

// String returns the default.
func (orNever) String() string { return "" }

// Type is the kind of value that help shows.
func (orNever) Type() string { return "duration" }
