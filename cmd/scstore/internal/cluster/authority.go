package cluster

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newReplaceAuthority(e *cli.Env) *cobra.Command {
	var req api.ReplaceAuthority
	cmd := &cobra.Command{
		Use:   "replace-authority [--dry-run]",
		Short: "replace the certificate authority while the cluster runs",
		Long: `Create a new certificate authority, and wait until all hosts use it. Do this after removing a
host that had the authority's key; scstore host remove tells you. Guests keep running, and
open connections stay open. The command prints the new authority's fingerprint.

Afterwards, remote clients must trust the new authority: log in again with its fingerprint,
and get new client certificates (scstore nbd certificate). Unused join tokens end.

The command names the hosts that it waits for. A host that is down adopts the authority by
itself when it returns, so you can interrupt the wait. Repeating an interrupted command
finishes the same replacement.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			r, err := c.ReplaceAuthority(cmd.Context(), req)
			if cmd.Context().Err() != nil && !req.DryRun {
				e.Message("the hosts may use the new authority already: repeat the command to finish, and to get its fingerprint")
			}
			if err != nil {
				return err
			}
			tellReplacement(e, r)
			return e.Print(r, func(w io.Writer) {
				if r.Fingerprint != "" {
					fmt.Fprintln(w, r.Fingerprint)
				}
			})
		}),
	}
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report which clients are affected, and change nothing")
	return cmd
}

func tellReplacement(e *cli.Env, r api.AuthorityReplacement) {
	switch {
	case r.DryRun && r.Resumed:
		e.Message("would finish the replacement that an earlier command has begun")
	case r.DryRun:
		e.Message("would replace the certificate authority; remote clients would have to log in again")
	case r.Resumed:
		e.Message("finished the replacement that an earlier command had begun: all hosts use the new certificate authority")
	default:
		e.Message("all hosts use the new certificate authority")
	}
	if !r.DryRun {
		e.Message("on remote clients, run: scstore login https://HOST:PORT#%s", r.Fingerprint)
	}
	if len(r.Certificates) > 0 {
		e.Message("client certificates of the former authority open no new connections; run scstore nbd certificate again for: %s",
			strings.Join(r.Certificates, ", "))
	}
}

// tellSecrets says what the disk of a removed host can still open.
func tellSecrets(e *cli.Env, r api.HostRemoval) {
	switch r.Encryption {
	case "":
		e.Message("warning: the host that has answered runs an earlier release, which cannot list the secrets on the removed host's disk")
		return
	case api.EncryptionFscrypt, api.EncryptionDevice:
		e.Message("its data directory is encrypted (%s), so its disk reveals nothing unless the key is on it, or was exposed too",
			r.Encryption)
	case api.EncryptionNone:
		e.Message("its data directory is not encrypted: erase its disks before they leave your hands")
	case api.EncryptionUnknown:
		e.Message("it has not said whether its data directory is encrypted: erase its disks before they leave your hands")
	}
	if len(r.Secrets) > 0 {
		e.Message("if someone else can read its data directory, replace these secrets:")
	}
	for _, s := range r.Secrets {
		e.Message("  %s: %s", s.What, s.Remedy)
	}
	show.Warnings(e, r.Warnings)
}
