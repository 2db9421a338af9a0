package evidence

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	timelineName = "timeline.txt"
	logSuffix    = ".log"
	// A line begins as those of log/slog do.
	timePrefix = "time="
	timeLayout = "2006-01-02T15:04:05.000Z07:00"
	// summaryLines is how many lines a failed test prints, for machines whose files nobody can read afterwards.
	summaryLines = 60
	// maxMergedBytes is how much of the end of each log the timeline has.
	maxMergedBytes = 64 << 20
)

// stamper gives the present time to the lines that have none.
type stamper struct{ to io.Writer }

func (s stamper) Write(p []byte) (int, error) {
	var stamped []byte
	for text := range bytes.Lines(p) {
		if !bytes.HasPrefix(text, []byte(timePrefix)) {
			stamped = fmt.Appendf(stamped, "%s%s ", timePrefix, time.Now().Format(timeLayout))
		}
		stamped = append(stamped, text...)
	}
	_, err := s.to.Write(stamped)
	return len(p), err
}

// line is a line of the timeline.
type line struct {
	at           time.Time
	source, text string
}

// merge returns the lines of some logs in the order of their times.
func merge(logs []string) (lines []line, err error) {
	for _, path := range logs {
		content, unread := readEnd(path)
		err = errors.Join(err, unread)
		source := strings.TrimSuffix(filepath.Base(path), logSuffix)
		for text := range strings.Lines(content) {
			stamp, rest, _ := strings.Cut(strings.TrimPrefix(text, timePrefix), " ")
			if at, err := time.Parse(timeLayout, stamp); err == nil { // the first line of a long log may be cut
				lines = append(lines, line{at, source, strings.TrimSuffix(rest, "\n")})
			}
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return a.at.Compare(b.at) })
	return lines, err
}

func readEnd(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	_, _ = f.Seek(-maxMergedBytes, io.SeekEnd) // a shorter file is read from its beginning
	content, err := io.ReadAll(f)
	return string(content), err
}

// summary returns the last lines that hosts have printed, without their debug lines.
func summary(lines []line) []line {
	lines = slices.DeleteFunc(slices.Clone(lines), func(l line) bool {
		return strings.HasPrefix(l.text, "level=DEBUG") || strings.HasPrefix(l.source, "test.") || strings.HasPrefix(l.source, "client-")
	})
	return lines[max(len(lines)-summaryLines, 0):]
}

func render(lines []line) (text []byte) {
	for _, l := range lines {
		text = fmt.Appendf(text, "%s %-8s %s\n", l.at.Format("15:04:05.000"), l.source, l.text)
	}
	return text
}
