package policies

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

func isFolder(name string) bool { return strings.HasSuffix(name, "/") }

// noteNewFolder says that a policy covers nothing yet, because the name of its folder may be mistyped.
func noteNewFolder(e *cli.Env, folder string, isNew bool) {
	if isNew {
		e.Message("folder %q is new, so no volume is in it yet", folder)
	}
}

// setDefault sets or removes the default placement of a folder, and says what that has changed.
func setDefault(ctx context.Context, e *cli.Env, c *api.Client, req api.SetDefault) error {
	d, err := c.SetDefault(ctx, req)
	if err != nil {
		return err
	}
	text, changed := "none", plural.Phrase(d.Changed, "volume has", "volumes have")+" got another placement"
	if d.Placement != nil {
		text = placementText(*d.Placement)
	}
	if d.DryRun {
		text, changed = "would be: "+text, plural.Count(d.Changed, "volume")+" would get another placement"
	}
	e.Message("default placement of %q: %s; %s", d.Folder, text, changed)
	for _, w := range d.Warnings {
		e.Message("warning: %s", w)
	}
	return e.Print(d, nil)
}

// showDefault prints the default that holds in a folder: its own, or that of the nearest folder above it.
func showDefault(ctx context.Context, e *cli.Env, c *api.Client, folder string) error {
	list, err := c.Defaults(ctx)
	if err != nil {
		return err
	}
	nearest, text := api.Default{Folder: folder}, "none"
	for _, d := range list {
		if (d.Folder == "/" || strings.HasPrefix(folder, d.Folder)) && (nearest.Placement == nil || len(d.Folder) > len(nearest.Folder)) {
			nearest, text = d, placementText(*d.Placement)
		}
	}
	text += inheritedFrom(folder, nearest.Folder)
	return e.Print(nearest, func(w io.Writer) { fmt.Fprintf(w, "default placement of %q: %s\n", folder, text) })
}

func newPlacementList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the default placements of folders",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Defaults(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(list, func(w io.Writer) {
				fmt.Fprintln(w, "FOLDER\tDEFAULT")
				for _, d := range list {
					fmt.Fprintf(w, "%s\t%s\n", cli.OneLine(d.Folder), placementText(*d.Placement))
				}
			})
		}),
	}
}

func newPlacementUnset(e *cli.Env) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "unset (VOL | FOLDER/)",
		Short: "let a volume or a folder inherit its placement again",
		Long: `Remove the placement that was set on a volume or a folder. The affected volumes then inherit
the default of the nearest parent folder. If there is no default, they keep their copies,
and new volumes get none. To remove the copies, use scstore placement set NAME --copies 1.`,
		Args: cli.ExactArgs("VOL"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if isFolder(args[0]) {
				return setDefault(cmd.Context(), e, c, api.SetDefault{Folder: args[0], DryRun: dryRun})
			}
			if dryRun {
				return previewPlacement(cmd.Context(), e, c, args[0], nil)
			}
			p, err := c.UnsetPlacement(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("placement of %q: %s", args[0], placementText(p))
			return e.Print(p, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	return cmd
}
