package show

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/go-units"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/base/userinput"
)

// Duration formats milliseconds in their two largest units, in a form that flags accept.
func Duration(ms int64) string { return userinput.ShowDuration(time.Duration(ms) * time.Millisecond) }

// XML prints a piece of XML as the result of a command.
func XML(e *cli.Env, text string) error {
	return e.Print(struct {
		XML string `json:"xml"`
	}{text}, func(w io.Writer) { fmt.Fprintln(w, text) })
}

// MomentLayout is the layout that shows a time with its zone, in a form that --at reads.
const MomentLayout = "2006-01-02 15:04:05.000 MST"

// Time formats a time in the local zone, to the second.
func Time(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }

// QEMUValue doubles commas, which end a value in qemu's options.
func QEMUValue(s string) string { return strings.ReplaceAll(s, ",", ",,") }

// Latency formats a delay in whole milliseconds.
func Latency(ms float64) string { return fmt.Sprintf("%.0f ms", ms) }

// Price formats a price with two decimal places, or with four if it is a fraction of one.
func Price(price float64) string {
	if price >= 1 || price == 0 {
		return fmt.Sprintf("%.2f", price)
	}
	return fmt.Sprintf("%.4f", price)
}

// Size formats a number of bytes for people.
func Size(n int64) string { return units.BytesSize(float64(n)) }

// DataSize formats the amount of data, if it is known.
func DataSize(n *int64) string {
	if n == nil {
		return "-"
	}
	return Size(*n)
}

// OrDash returns text, or a dash if it is empty.
func OrDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// Milliseconds formats a duration for people.
func Milliseconds(ms int64) string {
	d := time.Duration(ms) * time.Millisecond
	if d >= 10*time.Second {
		return d.Round(time.Second).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// Pause formats the pause of a guest in whole milliseconds.
func Pause(ms float64) string { return fmt.Sprintf("%.0f ms", ms) }
