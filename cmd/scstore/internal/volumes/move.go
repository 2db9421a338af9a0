package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/storage/users"
)

func newMove(e *cli.Env) *cobra.Command {
	var o moveFlags
	cmd := &cobra.Command{
		Use:   "move VOL... --to SITE[/HOST] [--on-write]",
		Short: "hand a volume over to another host, without losing writes",
		Long: `Make another host the owner of a volume, without losing any acknowledged write. Writes pause
for one and a half round trips, regardless of the volume's size. Connections to the old
owner are closed, and clients must connect to the new owner.

The new owner fetches missing blocks in the background, or on demand when they are read.
Until then, only the old site has those blocks; the report and scstore volume info show the
amount. --wait-complete copies the data first, and changes the owner afterwards.

Use --on-write when another hypervisor migrates the guest. The command announces the move of
one or more volumes, and returns. Their blocks start copying, and their exports at the
destination become writable. Reads at the destination see every acknowledged write. All the
volumes change owner on the first write at the destination, or when the last writer
disconnects from the old owner.

Both hosts must be reachable, and need a quorum. If the old owner is lost, use
scstore volume promote. Exit code 9 means that the connection broke during the hand-off. The
hosts then complete or cancel the move on their own; scstore volume info shows the result.`,
		Args: cli.SomeArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.check(cmd, args); err != nil {
				return err
			}
			return e.WithClient(func(c *api.Client) error {
				switch {
				case o.cancel:
					return cancelAnnouncements(cmd.Context(), e, c, args)
				case o.onWrite:
					return announce(cmd.Context(), e, c, api.Announce{
						Volumes: args, To: o.To, ExpiresMs: max(o.expires.Milliseconds(), 1), WaitComplete: o.WaitComplete,
					})
				case len(args) > 1:
					return moveUnused(cmd.Context(), e, c, args, o.Move)
				}
				return move(cmd.Context(), e, c, args[0], o.Move)
			})
		},
	}
	cmd.Flags().StringVar(&o.To, "to", "", "the new owner's site, or a specific host as SITE/HOST")
	cmd.Flags().BoolVar(&o.WaitComplete, "wait-complete", false, "copy all data before changing the owner")
	cmd.Flags().BoolVar(&o.IfUnused, "if-unused", false, "refuse while a guest or a program can write any of the volumes")
	cmd.Flags().BoolVar(&o.onWrite, "on-write", false, "announce the move now, and complete it on the first write at the destination")
	cmd.Flags().BoolVar(&o.cancel, "cancel", false, "cancel an announced move")
	o.expires = api.DefaultExpiry
	flags.DurationVar(cmd.Flags(), &o.expires, "expires",
		"with --on-write, how long the announcement lasts without a client at the destination")
	return cmd
}

// moveFlags has the flags of volume move.
type moveFlags struct {
	api.Move
	onWrite, cancel bool
	expires         time.Duration
}

func (o moveFlags) check(cmd *cobra.Command, volumes []string) error {
	switch expires := cmd.Flags().Changed("expires"); {
	case o.cancel && (o.Move != api.Move{} || o.onWrite || expires):
		return cli.UsageError(cmd, "--cancel takes only the names of volumes")
	case o.cancel:
		return nil
	case o.onWrite && o.IfUnused:
		return cli.UsageError(cmd, "--on-write is for volumes that are in use, so it does not take --if-unused")
	case !o.onWrite && expires:
		return cli.UsageError(cmd, "you need --on-write for --expires")
	case !o.onWrite && !o.IfUnused && len(volumes) > 1:
		return cli.UsageError(cmd, "several volumes need --on-write or --if-unused")
	}
	return flags.CheckTo(cmd, o.To)
}

func move(ctx context.Context, e *cli.Env, c *api.Client, name string, req api.Move) error {
	r, err := moveOne(ctx, e, c, name, req)
	if err != nil {
		return err
	}
	return e.Print(r, func(w io.Writer) { printMove(w, r) })
}

func moveOne(ctx context.Context, e *cli.Env, c *api.Client, name string, req api.Move) (api.MoveReport, error) {
	p := show.NewProgress(e, "move "+name, 0)
	r, err := c.Move(ctx, name, req, p.Set)
	p.End()
	if err != nil {
		return r, err
	}
	e.Message("volume %q: %s is the owner now", r.Volume, r.To)
	show.WarnInterrupted(e, r.Interrupted, false)
	if r.Unconfirmed {
		show.WarnUnconfirmed(e, r.From, r.To)
	}
	return r, nil
}

// moveUnused moves several volumes to one host, after it has found none of them in use. It can be repeated.
func moveUnused(ctx context.Context, e *cli.Env, c *api.Client, names []string, req api.Move) error {
	site, _, _ := strings.Cut(req.To, "/")
	for _, name := range names {
		v, err := c.Get(ctx, api.KindVolume, name)
		if err != nil {
			return err
		}
		start := users.Request{Change: users.Start}
		if writers, _ := start.Judge(v.Users); len(writers) > 0 {
			return fmt.Errorf("move %q: %w", name, start.Refusal(writers))
		}
		if v.Where != nil && v.Where.Site == req.To { // the others join it
			req.To = hostAt(site, v.Where.Owner)
		}
	}
	var out struct {
		Moves []api.MoveReport `json:"moves"`
	}
	out.Moves = []api.MoveReport{}
	for _, name := range names {
		switch r, err := moveOne(ctx, e, c, name, req); {
		case errors.Is(err, scstore.ErrExists):
			e.Message("volume %q is at %s already", name, req.To)
		case errors.Is(err, scstore.ErrNoSpace) && len(out.Moves) > 0: // its exit code would say that nothing has changed
			return scstore.Hint(fmt.Errorf("only %d of %d volumes have moved: %s", len(out.Moves), len(names), err.Error()),
				"free space on the destination host, and repeat the command")
		case err != nil:
			return err
		default:
			out.Moves, req.To = append(out.Moves, r), hostAt(site, r.To)
		}
	}
	return e.Print(out, nil)
}

func printMove(w io.Writer, r api.MoveReport) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("from", "%s", r.From)
	line("to", "%s, fence %d", r.To, r.Fence)
	line("position", "%s", r.Position)
	if r.Unconfirmed {
		line("pause", "unknown, and may not have ended")
	} else {
		line("pause", "%s", show.Pause(r.PauseMs))
	}
	line("round trip", "%s", show.Pause(r.RTTMs))
	line("total", "%s", show.Pause(r.TotalMs))
	switch {
	case r.Unconfirmed:
		line("missing", "unknown")
	case r.MissingBytes == 0:
		line("missing", "nothing")
	default:
		line("missing", "%s, fetched in the background", show.Size(r.MissingBytes))
	}
	if r.OnlyAt != "" {
		line("only at", "%s, until it is fetched", r.OnlyAt)
	}
}

func newPromote(e *cli.Env) *cobra.Command {
	req := api.Promote{}
	cmd := &cobra.Command{
		Use:   "promote VOL --to SITE[/HOST] [--dry-run]",
		Short: "fail a volume over to another host when its owner is lost",
		Long: `Force a failover: make another host the owner of a volume whose owner is lost. The volume
continues from the newest complete state on the reachable hosts. Later writes are left out,
even if the old owner acknowledged them. The report shows the known loss, and says where the
loss cannot be determined. Use --dry-run first.

The volumes of a VM are promoted together: all of them, or none.

If the volume has no copies, or only lazy ones, only its owner has all the data. The command
then changes nothing, and reports how much the owner had committed. With --lose-everything,
the volume starts again as an empty disk, or with the content of its base.

If the owner is reachable, the command is refused: use scstore volume move instead. If the
old owner returns after a promote, it stops writing immediately. The writes that were left
out are kept as the branch NAME@diverged-FENCE, which you can read, export and compare.`,
		Args: cli.ExactArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.CheckTo(cmd, req.To); err != nil {
				return err
			}
			return e.WithClient(func(c *api.Client) error {
				r, err := c.Promote(cmd.Context(), args[0], req)
				if err != nil {
					return err
				}
				show.WarnAffinity(e, r.Warnings)
				if r.DryRun {
					e.Message("volume %q: %s would become the owner; nothing was changed", r.Volume, r.To)
				} else {
					e.Message("volume %q: %s is the owner now", r.Volume, r.To)
				}
				for _, each := range append([]api.PromoteReport{r}, r.Others...) {
					warnOfPromote(e, each)
				}
				anew := func(r api.PromoteReport) bool { return r.Anew }
				if r.DryRun && !req.LoseEverything && (r.Anew || slices.ContainsFunc(r.Others, anew)) {
					e.Message("no host that answers has a complete copy, so the promote needs --lose-everything")
				}
				return e.Print(r, func(w io.Writer) { printPromote(w, r) })
			})
		},
	}
	cmd.Flags().StringVar(&req.To, "to", "", "the new owner's site, or a specific host as SITE/HOST")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report what would be lost, and change nothing")
	cmd.Flags().BoolVar(&req.LoseEverything, "lose-everything", false,
		"start with an empty disk, or with the base, if no reachable host has a complete copy")
	return cmd
}

func warnOfPromote(e *cli.Env, r api.PromoteReport) {
	if hosts := strings.Join(r.SilentInSync, " or "); hosts != "" && r.DryRun {
		e.Message("warning: flushed writes of volume %q may be left out; to keep them all, start host %s first", r.Volume, hosts)
	} else if hosts != "" {
		e.Message("warning: flushed writes of volume %q may have been left out, because host %s did not answer", r.Volume, hosts)
	}
	if r.Degraded {
		e.Message("warning: a copy of volume %q is out of sync, and flushes succeed without it until it catches up, "+
			"even with --degrade-after never", r.Volume)
	}
	if r.Unconfirmed {
		e.Message("%s has not confirmed that it serves volume %q: see scstore status at that host", r.To, r.Volume)
	}
}

func printPromote(w io.Writer, r api.PromoteReport) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("owner before", "%s", show.OrDash(r.Owner))
	line("to", "%s, fence %d", r.To, r.Fence)
	line("continues from", "%s, the newest committed was %s", r.Position, r.Head)
	line("left out", "%s", lossText(r))
	for _, each := range append([]api.PromoteReport{r}, r.Others...) {
		for _, name := range each.Snapshots {
			line("lost snapshot", "%s@%s", each.Volume, name)
		}
	}
	if r.Unknown != "" {
		line("unknown", "%s", r.Unknown)
	}
	for _, other := range r.Others {
		line("with it", "%s, left out: %s", other.Volume, lossText(other))
	}
	line("answered", "%s", show.OrDash(strings.Join(r.Reachable, ", ")))
	line("silent", "%s", show.OrDash(strings.Join(r.Silent, ", ")))
}

// lossText describes the loss of a promote in one line.
func lossText(r api.PromoteReport) string {
	switch {
	case r.Anew && r.Epochs == 0:
		return fmt.Sprintf("all writes: nothing of its %s was ever committed", show.Size(r.SizeBytes))
	case r.Anew:
		return "all writes: " + amountText(r)
	case r.Epochs == 0 && len(r.SilentInSync) > 0:
		return "the last writes, of unknown size"
	case r.Epochs == 0 && r.Bytes == nil:
		return "no write that the cluster still knows of"
	case r.Epochs == 0:
		return "no write that the owner has reported"
	}
	return amountText(r)
}

// amountText describes the reported writes that a promote leaves out.
func amountText(r api.PromoteReport) string {
	text := "writes of unknown size"
	if r.Bytes != nil {
		text = show.Size(*r.Bytes) + " of writes"
	}
	if r.Extents != nil {
		text += " in " + plural.Count(int(*r.Extents), "place")
	}
	if r.Seconds != nil {
		text += fmt.Sprintf(", from %.1f s", *r.Seconds)
	}
	return text
}
