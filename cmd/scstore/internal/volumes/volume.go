package volumes

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/imagefile"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// NewVolume returns the command "scstore volume" with its subcommands.
func NewVolume(e *cli.Env) *cobra.Command {
	return cli.Group("volume", "manage volumes: writable disks",
		newVolumeCreate(e), newList(e, api.KindVolume), newInfo(e, api.KindVolume), newRename(e, api.KindVolume),
		newResize(e), newRemove(e, api.KindVolume), NewUndelete(e, api.SubjectVolume),
		flags.AtMoment(e, api.SubjectVolume, imagefile.NewExport(e, api.KindVolume)),
		newSnapshot(e), flags.AtMoment(e, api.SubjectVolume, newClone(e)),
		flags.AtMoment(e, api.SubjectVolume, newRollback(e)), newFlatten(e), imagefile.NewDiff(e), newMove(e), newPromote(e))
}

func newVolumeCreate(e *cli.Env) *cobra.Command {
	size, from := "", ""
	cmd := &cobra.Command{
		Use:   "create NAME [--size 20G] [--from IMAGE|VOL@SNAP]",
		Short: "create a volume, empty or as a clone of an image or a snapshot",
		Long: `Create an empty volume, or with --from a copy-on-write clone of an image or a snapshot.

A clone has the size of its base unless --size asks for more. The units of --size are powers
of 1024. A size with a unit, such as 1.1G, is rounded up to a multiple of 4096; a plain
number of bytes must already be such a multiple. The volume is durable when the command
returns.`,
		Args: cli.ExactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req := api.CreateVolume{Name: args[0], From: from}
			if size == "" && from == "" {
				return cli.UsageError(cmd, "either --size or --from is needed")
			}
			if size != "" {
				n, err := flags.Size(e, "--size", size, scstore.BlockSize)
				if err != nil {
					return err
				}
				req.SizeBytes = n
			}
			return createVolume(cmd.Context(), e, req)
		},
	}
	cmd.Flags().StringVar(&size, "size", "", "size of the disk, such as 20G")
	cmd.Flags().StringVar(&from, "from", "", "image or snapshot to clone")
	return cmd
}

// createVolume creates a volume and prints it.
func createVolume(ctx context.Context, e *cli.Env, req api.CreateVolume) error {
	return e.WithClient(func(c *api.Client) error {
		v, err := c.CreateVolume(ctx, req)
		if err != nil {
			return err
		}
		e.Message("volume %q: %s", v.Name, show.Size(v.SizeBytes))
		show.Warnings(e, v.Warnings)
		return e.Print(v, nil)
	})
}

func newResize(e *cli.Env) *cobra.Command {
	size := ""
	cmd := &cobra.Command{
		Use:   "resize VOL --size 40G",
		Short: "enlarge a volume",
		Long: `Enlarge a volume. The new part reads as zeros. Volumes never shrink. --size is as in
volume create.

A VM that scstore runs sees the new size at once. Other NBD clients see it when they
reconnect. To use the space, enlarge the partition and the file system in the guest, for
example with growpart and resize2fs.`,
		Args: cli.ExactArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if size == "" {
				return cli.UsageError(cmd, "--size is needed")
			}
			n, err := flags.Size(e, "--size", size, scstore.BlockSize)
			if err != nil {
				return err
			}
			return e.WithClient(func(c *api.Client) error {
				v, err := c.Resize(cmd.Context(), args[0], n)
				if err != nil {
					return err
				}
				e.Message("volume %q: %s", v.Name, show.Size(v.SizeBytes))
				return e.Print(v, nil)
			})
		},
	}
	cmd.Flags().StringVar(&size, "size", "", "new size of the disk, such as 40G")
	return cmd
}

func newSnapshot(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot VOL@SNAP...",
		Short: "create a snapshot of a volume, or of several at one moment",
		Long: `Save the current content of a volume as a named snapshot. The snapshot includes every write
acknowledged so far, flushed or not. Guests are not paused.

To get a crash-consistent snapshot of several disks, name them all in one command. The
volumes must have the same owner.

A snapshot copies no data; it keeps the blocks that later writes replace. If the volume has
copies at other sites, its latest writes are hashed first. You can export a snapshot (volume
export, nbd url), clone it (volume clone) and remove it (volume rm VOL@SNAP). scstore
snapshot ls lists snapshots and their space. A volume can have up to 1024 snapshots.`,
		Args: cli.SomeArgs("VOL@SNAP"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if len(args) > 1 {
				return snapshotTogether(cmd.Context(), e, c, args)
			}
			p := show.NewProgress(e, "snapshot "+args[0], 0)
			v, err := c.CreateSnapshot(cmd.Context(), args[0], p.Set)
			p.End()
			if err != nil {
				return err
			}
			e.Message("snapshot %q: %s at position %s", v.Name, show.Size(v.SizeBytes), v.Position)
			return e.Print(v, nil)
		}),
	}
}

func snapshotTogether(ctx context.Context, e *cli.Env, c *api.Client, names []string) error {
	p := show.NewProgress(e, "snapshots", 0)
	list, err := c.CreateSnapshots(ctx, api.CreateSnapshots{Names: names}, p.Set)
	p.End()
	if err != nil {
		return err
	}
	for _, v := range list.Volumes {
		e.Message("snapshot %q: %s at position %s", v.Name, show.Size(v.SizeBytes), v.Position)
	}
	return e.Print(list, nil)
}

func newClone(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "clone (VOL@SNAP | VOL --at TIME) NEW",
		Short: "create a volume from a snapshot or a point in time",
		Long: `Create a volume with the content of a snapshot. Nothing is copied; the snapshot cannot
be removed while the clone exists. The same as volume create NEW --from.`,
		Args: cli.ExactArgs("VOL@SNAP", "NEW"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !strings.Contains(args[0], "@") {
				return scstore.Hint(fmt.Errorf("clone %q without --at TIME: it is not a snapshot: %w", args[0], scstore.ErrInvalid),
					"create a snapshot first: scstore volume snapshot %s", shell.Operand(args[0]+"@NAME"))
			}
			return createVolume(cmd.Context(), e, api.CreateVolume{Name: args[1], From: args[0]})
		},
	}
}

func newList(e *cli.Env, kind api.Kind) *cobra.Command {
	trash := false
	cmd := &cobra.Command{
		Use:   "ls",
		Short: fmt.Sprintf("list the %ss", kind),
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			if trash {
				return listTrash(cmd.Context(), e, c)
			}
			list, err := c.List(cmd.Context(), kind)
			if err != nil {
				return err
			}
			if len(list) > 0 && len(list[0].UsersUnknownAt) > 0 {
				e.Message("the users at %s are not known", strings.Join(list[0].UsersUnknownAt, ", "))
			}
			return e.Print(api.List{Volumes: list}, func(w io.Writer) { printList(w, kind, list) })
		}),
	}
	if kind == api.KindVolume {
		cmd.Flags().BoolVar(&trash, "trash", false, "list the branches of removed volumes")
		cmd.Long = `List the volumes and their branches. A branch contains writes of a former owner that were
left out by a failover.

SIZE is the disk size that a guest sees. DATA is the current content, excluding data shared
with the base. STORED adds the older data kept for snapshots, copies and readers. DATA and
STORED are measured on the host that receives the command; a dash means that the host has no
copy, or that counting took too long. scstore df counts on all hosts.

--trash lists the branches of removed volumes, which appear when a former owner returns
after the removal. They are kept until you remove them. On one of the listed hosts, you can
export a branch (volume export NAME FILE), create a volume from it (volume create NEW --from
NAME), or remove it (volume rm NAME). scstore trash ls lists the removed volumes themselves.`
	}
	return cmd
}

// listTrash lists the branches of removed volumes.
func listTrash(ctx context.Context, e *cli.Env, c *api.Client) error {
	list, err := c.List(ctx, api.KindTrash)
	if err != nil {
		return err
	}
	if removed, _ := c.ListRemoved(ctx); len(removed) > 0 { // an earlier release has none
		e.Message("these are only branches; scstore trash ls lists the removed volumes and VMs")
	}
	return e.Print(api.List{Volumes: list}, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tVOLUME\tSIZE\tWRITTEN\tKEPT\tHOSTS")
		for _, v := range list {
			kept := "-"
			if v.CreatedAt != nil {
				kept = v.CreatedAt.Local().Format(time.RFC3339)
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
				v.Name, show.OrDash(v.Former), show.Size(v.SizeBytes), show.DataSize(v.DataBytes), kept, strings.Join(v.Hosts, ", "))
		}
	})
}

func printList(w io.Writer, kind api.Kind, list []api.Volume) {
	heading, cell := usersColumn(list)
	if kind == api.KindImage {
		fmt.Fprintln(w, "NAME\tSIZE\tDATA\tCLONES"+heading)
		for _, v := range list {
			fmt.Fprintf(w, "%s\t%s\t%s\t%d%s\n", v.Name, show.Size(v.SizeBytes), show.DataSize(v.DataBytes), len(v.Clones), cell(v))
		}
		return
	}
	fmt.Fprintln(w, "NAME\tSIZE\tDATA\tSTORED\tBASE\tCONNECTIONS\tOWNER"+heading)
	for _, v := range list {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%s%s\n", v.Name, show.Size(v.SizeBytes), show.DataSize(v.DataBytes),
			show.DataSize(v.StoredBytes), show.OrDash(v.Base), v.Connections, ownerOf(v), cell(v))
		if v.Where == nil {
			continue
		}
		for _, branch := range v.Where.Branches {
			fmt.Fprintf(w, "%s\t%s\t-\t-\t-\t0\t-%s\n", branch, show.Size(v.SizeBytes), cell(api.Volume{}))
		}
	}
}

func newInfo(e *cli.Env, kind api.Kind) *cobra.Command {
	return &cobra.Command{
		Use:   "info NAME",
		Short: fmt.Sprintf("describe one %s", kind),
		Args:  cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			v, err := c.Get(cmd.Context(), kind, args[0])
			if err != nil {
				return err
			}
			return e.Print(v, func(w io.Writer) { printInfo(w, v, spaceHere(cmd.Context(), c, v)) })
		}),
	}
}

func printInfo(w io.Writer, v api.Volume, here api.Space) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("name", "%s", v.Name)
	line("kind", "%s", v.Kind)
	line("id", "%s", v.ID)
	line("size", "%s (%d bytes)", show.Size(v.SizeBytes), v.SizeBytes)
	if v.Kind != api.KindSnapshot {
		line("data", "%s of its own", show.DataSize(v.DataBytes))
	}
	counted := len(here.Volumes) > 0 && here.Volumes[0].ID == v.ID && here.Volumes[0].Use != nil
	if counted {
		u := here.Volumes[0].Use
		line("stored", "%s at this host: %s live, %s for snapshots, %s for copies and readers",
			show.Size(u.Bytes()), show.Size(u.LiveBytes), show.Size(u.SnapshotBytes), show.Size(u.HeldBytes))
		if u.HistoryBytes > 0 {
			line("history", "restore points keep the other %s", show.Size(u.HistoryBytes))
		}
	}
	if v.Base != "" {
		line("base", "%s", v.Base)
	}
	if len(v.Clones) > 0 {
		line("clones", "%s", strings.Join(v.Clones, ", "))
	}
	for _, snap := range v.Snapshots {
		more := ""
		i := slices.IndexFunc(here.Snapshots, func(s api.SnapshotSpace) bool { return s.Name == v.Name+"@"+snap.Name })
		if len(snap.Clones) > 0 {
			more = ", cloned as " + strings.Join(snap.Clones, ", ")
		} else if counted && i >= 0 {
			more = ", its removal frees " + show.Size(here.Snapshots[i].Frees.Bytes+here.Snapshots[i].Frees.LaterBytes) + " here"
		}
		line("snapshot", "@%s at %s, %s%s", snap.Name, snap.Position, show.Size(snap.SizeBytes), more)
	}
	line("position", "%s", v.Position)
	if v.Digest != "" {
		line("digest", "%s", v.Digest)
	}
	if v.Where != nil {
		printWhere(line, *v.Where)
	}
	line("connections", "%d", v.Connections)
	printUsers(line, v)
	if v.CreatedAt != nil {
		line("created", "%s", v.CreatedAt.Local().Format(time.RFC3339))
	}
	if n := len(v.DamagedAt); n > 0 {
		line("damage", "%s cannot be read, the first at byte %d", plural.Count(n, "block"), v.DamagedAt[0])
	}
}

func newRename(e *cli.Env, kind api.Kind) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "mv NAME NEW",
		Short: fmt.Sprintf("rename one %s, or a folder", kind),
		Long: fmt.Sprintf(`Rename one %s, or a folder with all its contents. No data are copied, and scstore's own VMs are
not affected. If NEW ends with a slash, the %[1]s keeps its name and goes into that folder.
Missing folders are created. If the new folder has a sync placement, the command waits for the
copy. It warns if the new folder protects less, and is refused while a libvirt domain uses the
old name.`, kind),
		Args: cli.ExactArgs("NAME", "NEW"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			name, to := renaming(args[0], args[1])
			rename, outcome := c.Rename, "%s %q is %q now"
			if dryRun {
				rename, outcome = c.PreviewRename, "would rename %s %q to %q"
			}
			v, err := rename(cmd.Context(), kind, name, to)
			if err != nil {
				return err
			}
			e.Message(outcome, v.Kind, name, v.Name)
			show.Warnings(e, v.Warnings)
			return e.Print(v, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the rename and show its warnings, and change nothing")
	return cmd
}

// renaming reads the slashes at the ends of two names. Policies write a folder as prod/, so "prod/ new/" renames that folder.
func renaming(name, to string) (oldName, newName string) {
	if folder, isFolder := strings.CutSuffix(name, "/"); isFolder {
		return folder, strings.TrimSuffix(to, "/")
	}
	if strings.HasSuffix(to, "/") {
		return name, strings.TrimPrefix(to, "/") + path.Base(name)
	}
	return name, to
}

func newRemove(e *cli.Env, kind api.Kind) *cobra.Command {
	var o api.RemoveOptions
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: fmt.Sprintf("remove one %s", kind),
		Long: fmt.Sprintf(`Remove one %s and its data. You can also remove a snapshot, written as VOL@SNAP, or an empty
folder.

You cannot remove the base of a clone, or a volume that has snapshots. The command is refused
while a guest or a program uses the disk on any host, and names them. --force closes their
NBD connections.`, kind),
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			r, err := c.Remove(cmd.Context(), kind, args[0], o)
			if err != nil {
				return PurgeInstead(cmd.Context(), e, c,
					api.FromTrash{Kind: api.SubjectVolume, Name: args[0], DryRun: o.DryRun}, o.Purge, err)
			}
			verb := "removed"
			if r.DryRun {
				verb = "would remove"
			}
			if r.EmptyFile {
				e.Message("%s the file %q, which has no data for the trash", verb, r.Volume.Name)
				return e.Print(r, nil)
			}
			if r.Volume.Kind == api.KindSnapshot || r.Volume.Kind == api.KindFolder {
				e.Message("%s %s %q", verb, r.Volume.Kind, r.Volume.Name)
			} else {
				e.Message("%s %s %q: %s of data", verb, kind, r.Volume.Name, show.DataSize(r.Volume.DataBytes))
			}
			show.WouldFree(e, r.Frees)
			if r.Volume.Kind == api.KindVolume {
				TellTrash(e, api.SubjectVolume, r.Volume.Name, r.Trash, o)
			}
			if r.Frees != nil && r.Volume.Base != "" && r.Volume.Kind == api.KindVolume {
				e.Message("the data of its base %q stay", r.Volume.Base)
			}
			for _, whole := range r.PartOf {
				e.Message("warning: the virtual machine's snapshot %q is incomplete without it; scstore vm rm %s removes all of its parts",
					whole, shell.Operand(whole))
			}
			show.WarnInterrupted(e, r.Interrupted, r.DryRun)
			if hosts := r.Volume.UsersUnknownAt; len(hosts) > 0 {
				e.Message("warning: %s did not answer; a reader there keeps the data that its host has until it closes them",
					strings.Join(hosts, ", "))
			}
			if r.ClosedConns > 0 && !r.DryRun {
				e.Message("NBD connections closed: %d", r.ClosedConns)
			}
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "close open NBD connections first")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report what would be removed and freed, and change nothing")
	cmd.Long += `

A volume goes to the trash, and scstore volume undelete restores it. Images and snapshots
are deleted permanently.`
	if kind == api.KindVolume {
		cmd.Flags().BoolVar(&o.Purge, "purge", false, "delete permanently, bypassing the trash")
	}
	return cmd
}

func newRollback(e *cli.Env) *cobra.Command {
	var o api.RemoveOptions
	cmd := &cobra.Command{
		Use:   "rollback (VOL@SNAP | VOL --at TIME)",
		Short: "roll back a volume to a snapshot or a point in time",
		Long: `Roll back a volume to a snapshot. --dry-run shows how much has been written since the
snapshot. The current content is saved as a restore point first, so you can undo the
rollback. Later snapshots are kept.

The rollback is refused while the volume has NBD connections, unless --force closes them. A
virtual machine that uses the volume must be stopped first, even with --force.`,
		Args: cli.ExactArgs("VOL@SNAP"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p := show.NewProgress(e, "roll back to "+args[0], 0)
			r, err := c.Rollback(cmd.Context(), args[0], o, p.Set)
			p.End()
			if err != nil {
				return err
			}
			show.RolledBack(e, r)
			show.Undo(e, api.SubjectVolume, r.Snapshot[:max(strings.LastIndex(r.Snapshot, "@"), 0)], r.Undo, r.DryRun, false)
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "close open NBD connections first")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report what would be replaced, and change nothing")
	return cmd
}

// NewImage returns the command "scstore image" with its subcommands.
func NewImage(e *cli.Env) *cobra.Command {
	return cli.Group("image", "manage images: read-only disks that volumes are cloned from",
		imagefile.NewImport(e), imagefile.NewExport(e, api.KindImage), newList(e, api.KindImage),
		newInfo(e, api.KindImage), newRename(e, api.KindImage), newRemove(e, api.KindImage))
}
