package serve

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/host"
)

// NewClaim returns the command with which the service records its store after each start.
func NewClaim() *cobra.Command {
	return &cobra.Command{
		Use: "claim-store CONFIG", Short: "record which store the host of a configuration file has", Hidden: true,
		Args: cli.ExactArgs("CONFIG"),
		RunE: func(_ *cobra.Command, args []string) error {
			flags, values := configFlags()
			if _, err := loadConfig(args[0], flags, values); err != nil {
				return err
			}
			return host.ClaimOf(args[0]).Make(values.o.Dir)
		},
	}
}

// checkClaim checks that a folder has the store that the host of this file had before. A folder that the command line
// names is the user's own choice. Errors: those of host.Claim.Check.
func (c *config) checkClaim(dir string) error {
	if c.path == "" || slices.Contains(c.fixed, "dir") {
		return nil
	}
	return host.ClaimOf(c.path).Check(dir)
}

// joinsAnew reports whether a host may do without its store: with a token it founds no cluster.
func joinsAnew(o host.Options, missing error) bool {
	return o.Join != "" && errors.Is(missing, scstore.ErrNotFound)
}

// openClaimed opens a host unless its store is missing. If it joins with a new store, that takes over the claim.
func openClaimed(ctx context.Context, e *cli.Env, o host.Options, conf *config) (*host.Host, error) {
	missing := conf.checkClaim(o.Dir)
	if missing != nil && !joinsAnew(o, missing) {
		return nil, missing
	}
	h, err := host.Open(ctx, o)
	switch {
	case missing == nil:
	case err != nil:
		err = fmt.Errorf("%s; and it cannot join as a new host: %w", missing.Error(), err)
	default:
		claim(e, conf, o.Dir)
	}
	return h, err
}

// claim records the store of a host. Settings in a read-only folder are no reason to fail.
func claim(e *cli.Env, conf *config, dir string) {
	if err := host.ClaimOf(conf.path).Make(dir); err != nil {
		newLogger(e).Warn("this host cannot tell a missing disk from a new data directory", "err", err)
	}
}
