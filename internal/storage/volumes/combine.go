package volumes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
)

// MaxFlattenedClones limits the clones that one command flattens without being asked to. Each may take as much space as
// the volume on which it is based.
const MaxFlattenedClones = 16

// combiner brings the volumes of a VM into one group of the log. Users do not choose groups, so it also takes the steps
// that free a volume from its group. No step changes what a volume shows, so a failure or a crash between two of them only
// leaves some clones flattened.
type combiner struct {
	*state
	groups    *Groups
	flattener *Flattener
}

// gather moves volumes into the group of the one that is hardest to free. The notes say what was flattened for that.
func (c *combiner) gather(ctx context.Context, volumes []place) (g meta.GroupID, notes []string, err error) {
	if g, err = c.groups.meetingPoint(volumes); err != nil {
		return 0, nil, err
	}
	notes, err = c.bring(ctx, volumes, g)
	return g, notes, err
}

// bring moves volumes into a group. It checks all of them before it changes one. Errors: ErrInvalid, ErrBusy; those of
// Flatten and Regroup.
func (c *combiner) bring(ctx context.Context, volumes []place, g meta.GroupID) (notes []string, err error) {
	if _, err := c.plan(ctx, volumes, g); err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(slices.Clone(volumes), func(p place) bool { return p.group == g })
	for _, p := range others {
		if b, _ := c.groups.findBond(p); b.timed {
			c.Log.TryRaise(ctx, p.group, meta.LevelTies) // otherwise moveIfFree refuses it
		}
	}
	for _, p := range others {
		note, err := c.flattenFor(ctx, p, api.FlattenOptions{})
		if err != nil {
			return notes, err
		}
		if note != "" {
			notes = append(notes, note)
		}
	}
	for _, p := range others {
		if err := c.awaitRemovedClones(ctx, p); err != nil {
			return notes, err
		}
		if err := c.groups.moveIfFree(ctx, p, g); err != nil {
			return notes, err
		}
	}
	return notes, nil
}

// plan returns why bring would refuse some volumes, or else what it would flatten.
func (c *combiner) plan(ctx context.Context, volumes []place, g meta.GroupID) (notes []string, err error) {
	for _, p := range volumes {
		if p.group == g {
			continue
		}
		if err := c.check(ctx, p); err != nil {
			return nil, err
		}
		if err := c.Log.CheckSpace(); err != nil {
			return nil, err
		}
		note, err := c.flattenFor(ctx, p, api.FlattenOptions{DryRun: true})
		if err != nil {
			return nil, err
		} else if note != "" {
			notes = append(notes, note)
		}
	}
	return notes, nil
}

// check returns why a volume cannot be freed from its group.
func (c *combiner) check(ctx context.Context, p place) error {
	b, err := c.groups.findBond(p)
	if err != nil {
		return err
	}
	if len(b.clones) > MaxFlattenedClones {
		err := fmt.Errorf("volume %q cannot be combined with the other disks, because that would flatten its %s: %w",
			p.Name, plural.Count(len(b.clones), "clone"), scstore.ErrInvalid)
		return scstore.Hint(err, "%s", useAClone(p.Name))
	}
	b.Base, b.clones, b.removedClones = scstore.VolumeID{}, nil, 0 // bring takes care of these
	b.timed = b.timed && !c.Log.CanRaise(ctx, meta.LevelTies)
	return b.refusal(c.hostName)
}

// flattenFor flattens a volume and its clones, as far as they have bases, and returns a sentence about that.
func (c *combiner) flattenFor(ctx context.Context, p place, o api.FlattenOptions) (note string, err error) {
	b, err := c.groups.findBond(p)
	if err != nil {
		return "", err
	}
	var parts []string
	if !b.Base.IsZero() {
		parts = append(parts, fmt.Sprintf("volume %q", p.Name))
	}
	switch n := len(b.clones); {
	case n == 1:
		parts = append(parts, fmt.Sprintf("one clone of %q", p.Name))
	case n > 1:
		parts = append(parts, fmt.Sprintf("%d clones of %q", n, p.Name))
	case len(parts) == 0:
		return "", nil
	}
	what, copied := strings.Join(parts, " and "), int64(0)
	if !o.DryRun {
		retry.Tell(ctx, "the flattening of "+what)
	}
	for _, r := range b.toFlatten() {
		out, err := c.flattener.flattenRecord(ctx, r, p.group, o)
		if err != nil {
			return "", fmt.Errorf("flatten %s, to combine the disks: %w", what, err)
		}
		copied += out.CopiedBytes
	}
	verb := "has flattened"
	if o.DryRun {
		verb = "would flatten"
	}
	return fmt.Sprintf("to combine the disks, scstore %s %s, which takes %d MiB more", verb, what, (copied+1<<20-1)>>20), nil
}

// awaitRemovedClones waits until all hosts have deleted the data of a volume's removed clones.
func (c *combiner) awaitRemovedClones(ctx context.Context, p place) error {
	gone := retry.For{What: "all hosts to delete the data of removed clones", Err: scstore.ErrBusy}
	err := retry.Follow(ctx, gone, 0, clonesPeriod, func() (left int, done bool, err error) {
		err = c.Log.View(p.group, func(s *meta.State) { left = bondOf(s, p).removedClones })
		return left, left == 0, err
	})
	if err != nil {
		return scstore.Hint(fmt.Errorf("volume %q: %w", p.Name, err), "start every host that has them (scstore host ls), and try again")
	}
	return nil
}
