package vms

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// noRule removes a rule.
const noRule = "none"

// vmRules has the flags of "vm set" that are for the scheduler.
type vmRules struct {
	mode, hours        string
	priority           int
	near, apart, sites []string
}

func (o *vmRules) declare(f *pflag.FlagSet) {
	f.StringVar(&o.mode, "schedule", "", "scheduler mode: off, advise or auto (default advise); none inherits the folder's mode")
	f.StringVar(&o.hours, "hours", "", "hours in which the scheduler may move the VM, in UTC, such as 22:00-06:00, or none")
	f.IntVar(&o.priority, "priority", 0,
		"priority from 1 to 100 (default 50); higher priorities leave a draining host first; 0 inherits the folder's")
	f.StringSliceVar(&o.near, "near", nil, "affinity: VMs that must run at the same site as this one, or none")
	f.StringSliceVar(&o.apart, "apart", nil, "anti-affinity: VMs that must not run at the same site as this one, or none")
	f.StringSliceVar(&o.sites, "sites", nil, "sites at which the VM may run; none removes the restriction")
}

// request returns the change that the flags name; nil if they name none.
func (o *vmRules) request(cmd *cobra.Command, name string) *api.SetPolicy {
	given := cmd.Flags().Changed
	word := func(flag, text string) *string {
		if !given(flag) {
			return nil
		} else if strings.EqualFold(text, noRule) {
			text = ""
		}
		return &text
	}
	list := func(flag string, names []string) *[]string {
		if !given(flag) {
			return nil
		} else if len(names) == 0 || slices.Equal(names, []string{noRule}) {
			names = []string{}
		}
		return &names
	}
	req := api.SetPolicy{
		Mode: word("schedule", o.mode), Hours: word("hours", o.hours),
		Near: list("near", o.near), Apart: list("apart", o.apart), Sites: list("sites", o.sites),
	}
	if given("priority") {
		req.Priority = &o.priority
	}
	if req == (api.SetPolicy{}) {
		return nil
	}
	req.Name = name
	return &req
}

// setRules changes a policy. With alone it is the result of the command.
func setRules(ctx context.Context, e *cli.Env, req api.SetPolicy, alone bool) error {
	return e.WithClient(func(c *api.Client) error {
		p, err := c.SetPolicy(ctx, req)
		if err != nil {
			return err
		}
		if len(p.CopiesOutside) > 0 {
			e.Message("the placements of %s still keep copies at other sites: change them with scstore placement set",
				shell.Some(p.CopiesOutside))
		}
		e.Message("rules of %s: %s", p.Name, policyText(p))
		if !alone {
			return nil
		}
		return e.Print(p, nil)
	})
}
