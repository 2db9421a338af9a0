package monitor

import (
	"context"
	"fmt"
	"io"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/cluster/logtext"
	"scstore/internal/host"
)

// printClusterLog carries out doctor --cluster-log.
func printClusterLog(ctx context.Context, e *cli.Env, dir, volume string) error {
	groups, err := host.ReadLog(ctx, host.Options{Dir: dir, Version: e.Version}, volume)
	if err != nil {
		return err
	}
	result := struct {
		Groups []logtext.Group `json:"groups"`
	}{groups}
	return e.Print(result, func(w io.Writer) {
		fmt.Fprintln(w, "GROUP\tINDEX\tTERM\tENTRY")
		for _, g := range groups {
			if g.Compacted > 0 {
				fmt.Fprintf(w, "%d\t1-%d\t-\tthese entries were compacted, and cannot be shown\n", g.Group, g.Compacted)
			}
			for _, l := range g.Lines {
				fmt.Fprintf(w, "%d\t%d\t%d\t%s\n", g.Group, l.Index, l.Term, withOutcome(l))
			}
		}
	})
}

func withOutcome(l logtext.Line) string {
	switch {
	case !l.Decided:
		return "UNCONFIRMED: " + l.Text
	case l.Refused != "":
		return fmt.Sprintf("REFUSED (%s): %s", l.Refused, l.Text)
	}
	return l.Text
}
