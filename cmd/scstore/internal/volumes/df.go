package volumes

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

const (
	// dfRows is how many lines about volumes df prints without --all.
	dfRows = 20
	// infoCountTimeout limits how long a description waits for the count of a volume's space.
	infoCountTimeout = 3 * time.Second
	// unknownSize stands for a figure that a host has not given.
	unknownSize = "unknown"
)

// NewDF returns the command "scstore df".
func NewDF(e *cli.Env) *cobra.Command {
	all, here := false, false
	cmd := &cobra.Command{
		Use:   "df [NAME|FOLDER/]",
		Short: "show disk usage by host, project and volume",
		Long: `Show disk usage by host, project and volume.

  LIVE         the current content of volumes, images and their copies
  SNAPSHOTS    older data kept for snapshots, or for the bases of clones
  HISTORY      older data kept only for restore points, if there are any
  TRASH        removed volumes that are still kept, if there are any
  HELD         older data that only copies or readers need, and data without a name
  RECLAIMABLE  removed and overwritten data that no volume needs any more
  AVAILABLE    space left for guests: reclaimable plus free space, minus a reserve
  ROOM         the most data that a move or another command may bring, after accepted work
               has got its space, and if caches, trash and spare copies are given up; shown
               while space is reserved, or if it exceeds AVAILABLE
  KEPT FOR     why a host stores a volume's data, and for which other host; run
               scstore volume info on the storing host for details

A volume has one line for each host that stores it. A project's line is the total for all
hosts. Data that clones share with their base count only for the base. Usage is shown as
unknown for a host that is unreachable or runs an earlier release. Project members see only
their own projects.

Each host scans its block index, which can take several seconds on a large store.`,
		Args: cli.OptionalName,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			s, err := c.Space(cmd.Context(), api.SpaceQuery{Name: strings.Join(args, ""), Here: here})
			if err != nil {
				return err
			}
			shown := s
			if !all {
				shown.Volumes = largest(s.Volumes, dfRows)
			}
			err = e.Print(s, func(w io.Writer) { printSpace(w, shown) })
			if n := len(s.Volumes) - len(shown.Volumes); n > 0 && !e.JSON {
				e.Message("%s left out; --all shows everything",
					plural.Phrase(n, "line of a smaller volume is", "lines of smaller volumes are"))
			}
			warnUnknown(e, s)
			return err
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, fmt.Sprintf("show all volumes instead of the %d largest; implied by --json", dfRows))
	cmd.Flags().BoolVar(&here, "here", false, "count only on the host that receives the command")
	return cmd
}

// largest returns the lines of the n largest volumes, in their order. A line that is unknown goes with its volume.
func largest(list []api.VolumeSpace, n int) []api.VolumeSpace {
	size := map[string]int64{}
	for _, v := range list {
		size[v.Name] = max(size[v.Name], cmp.Or(v.Use, &api.SpaceUse{}).Bytes())
	}
	sorted := slices.SortedStableFunc(slices.Values(list), func(a, b api.VolumeSpace) int {
		return cmp.Compare(size[b.Name], size[a.Name])
	})
	kept := map[string]bool{}
	for _, v := range sorted[:min(n, len(sorted))] {
		kept[v.Name] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(v api.VolumeSpace) bool { return !kept[v.Name] })
}

func printSpace(w io.Writer, s api.Space) {
	columns := useColumnsOf(s)
	if len(s.Hosts) > 0 {
		printHostSpace(w, s.Hosts, columns)
		fmt.Fprintln(w)
	}
	if len(s.Projects) > 0 {
		fmt.Fprintln(w, "PROJECT\t"+columns.heading()+"\tSTORED")
		for _, p := range s.Projects {
			fmt.Fprintf(w, "%s\t%s\n", p.Name, strings.Join(columns.cells(&p.Use, p.UnknownHosts), "\t"))
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w, "VOLUME\tHOST\t"+columns.heading()+"\tSTORED\tKEPT FOR")
	for _, v := range s.Volumes {
		kept := keptCell(v.Kept)
		if v.BaseOf != "" {
			kept = "clone:" + v.BaseOf
		} else if v.InTrash {
			kept = "trash"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", v.Name, v.Host, strings.Join(columns.cells(v.Use, nil), "\t"), kept)
	}
}

func printHostSpace(w io.Writer, hosts []api.HostSpace, columns useColumns) {
	withRoom := slices.ContainsFunc(hosts, func(h api.HostSpace) bool {
		d := h.Disk
		return d != nil && d.RoomBytes != nil && (d.ReservedBytes > 0 || *d.RoomBytes > d.AvailableBytes)
	})
	line := func(cells ...string) {
		if !withRoom {
			cells = cells[:len(cells)-1]
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	line("HOST", "DISK", columns.heading(), "RECLAIMABLE", "AVAILABLE", "ROOM")
	for _, h := range hosts {
		total, reclaimable, available, room := unknownSize, unknownSize, unknownSize, unknownSize
		if d := h.Disk; d != nil {
			total, reclaimable, available = show.Size(d.TotalBytes), show.Size(d.ReclaimableBytes), show.Size(d.AvailableBytes)
			if d.RoomBytes != nil {
				room = show.Size(*d.RoomBytes)
			}
		}
		line(h.Site+"/"+h.Host, total, strings.Join(columns.cells(h.Use, nil)[:len(columns)], "\t"), reclaimable, available, room)
	}
}

// useColumn shows one part of a use.
type useColumn struct {
	name     string
	optional bool // it is left out while all its figures are zero
	bytes    func(*api.SpaceUse) int64
}

type useColumns []useColumn

func useColumnsOf(s api.Space) useColumns {
	return slices.DeleteFunc(useColumns{
		{"LIVE", false, func(u *api.SpaceUse) int64 { return u.LiveBytes }},
		{"SNAPSHOTS", false, func(u *api.SpaceUse) int64 { return u.SnapshotBytes }},
		{"HISTORY", true, func(u *api.SpaceUse) int64 { return u.HistoryBytes }},
		{"TRASH", true, func(u *api.SpaceUse) int64 { return u.TrashBytes }},
		{"HELD", false, func(u *api.SpaceUse) int64 { return u.HeldBytes }},
	}, func(c useColumn) bool {
		has := func(u *api.SpaceUse) bool { return u != nil && c.bytes(u) > 0 }
		return c.optional && !slices.ContainsFunc(s.Hosts, func(h api.HostSpace) bool { return has(h.Use) }) &&
			!slices.ContainsFunc(s.Projects, func(p api.ProjectSpace) bool { return has(&p.Use) }) &&
			!slices.ContainsFunc(s.Volumes, func(v api.VolumeSpace) bool { return has(v.Use) })
	})
}

func (columns useColumns) heading() string {
	var names []string
	for _, c := range columns {
		names = append(names, c.name)
	}
	return strings.Join(names, "\t")
}

// cells formats the parts of a use, and their sum.
func (columns useColumns) cells(u *api.SpaceUse, unknownHosts []string) (cells []string) {
	if u == nil {
		return slices.Repeat([]string{unknownSize}, len(columns)+1)
	}
	for _, c := range columns {
		cells = append(cells, partialSize(c.bytes(u), unknownHosts))
	}
	return append(cells, partialSize(u.Bytes(), unknownHosts))
}

// partialSize formats a sum that may lack the parts of some hosts.
func partialSize(bytes int64, unknownHosts []string) string {
	switch {
	case len(unknownHosts) == 0:
		return show.Size(bytes)
	case bytes == 0:
		return unknownSize
	}
	return show.Size(bytes) + "+" + unknownSize
}

// warnUnknown gives each reason for an unknown figure once.
func warnUnknown(e *cli.Env, s api.Space) {
	var reasons []string
	for _, h := range s.Hosts {
		if reasons = append(reasons, h.Unknown); h.Disk != nil && h.Disk.NoInodes {
			reasons = append(reasons, "the file system of host "+h.Host+" has too few inodes to use its free space")
		}
	}
	for _, v := range s.Volumes {
		reasons = append(reasons, v.Unknown)
	}
	for _, reason := range slices.Compact(slices.Sorted(slices.Values(reasons))) {
		if reason != "" {
			e.Message("warning: %s", reason)
		}
	}
}

// NewSnapshots returns the command "scstore snapshot" with its subcommands.
func NewSnapshots(e *cli.Env) *cobra.Command {
	return cli.Group("snapshot", "list volume snapshots and the space that they use", &cobra.Command{
		Use:   "ls [VOL|FOLDER/]",
		Short: "list snapshots, each with the space that its removal would free",
		Long: `List the snapshots of each volume, oldest first.

FREES is the space that removing only this snapshot would free, across all hosts. LATER is
additional space that is freed once no copy, reader or restore point needs it. Data shared
by two snapshots count for neither, so removing a snapshot can raise the figures of its
neighbours. scstore df shows the total for all snapshots of a volume.

CLONES says whether a clone is based on the snapshot's content. Snapshots without a write
between them have the same content, but only the one that was cloned has to stay.

Create a snapshot with scstore volume snapshot, and remove one with scstore volume rm
VOL@SNAP.`,
		Args: cli.OptionalName,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			s, err := c.Space(cmd.Context(), api.SpaceQuery{Name: cmp.Or(strings.Join(args, ""), "/")})
			if err != nil {
				return err
			}
			warnUnknown(e, s)
			return e.Print(s.Snapshots, func(w io.Writer) { printSnapshots(w, s.Snapshots) })
		}),
	})
}

func printSnapshots(w io.Writer, list []api.SnapshotSpace) {
	fmt.Fprintln(w, "NAME\tCREATED\tFREES\tLATER\tCLONES")
	for _, s := range list {
		created, clones := "-", "no"
		if s.CreatedAt != nil {
			created = s.CreatedAt.Local().Format(time.RFC3339)
		}
		if s.HasClones {
			clones = "yes"
		}
		f := s.Frees
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", s.Name, created,
			partialSize(f.Bytes, f.UnknownHosts), partialSize(f.LaterBytes, f.UnknownHosts), clones)
	}
}

// spaceHere counts a volume at the host that answers. It returns nothing if that host cannot count it soon.
func spaceHere(ctx context.Context, c *api.Client, v api.Volume) api.Space {
	if v.Kind != api.KindVolume {
		return api.Space{}
	}
	ctx, cancel := context.WithTimeout(ctx, infoCountTimeout)
	defer cancel()
	s, _ := c.Space(ctx, api.SpaceQuery{Name: v.Name, Here: true}) // the description is useful without it
	return s
}
