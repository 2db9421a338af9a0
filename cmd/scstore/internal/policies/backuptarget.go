package policies

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

// maxSecretFileBytes limits a file with a key, credentials or certificates.
const maxSecretFileBytes = 32 << 10

// amazonRegional matches those of Amazon's endpoints that name a region.
var amazonRegional = regexp.MustCompile(`[.-][a-z]{2}(-[a-z]+)+-\d+\.(vpce\.)?amazonaws\.com(\.cn)?(:\d+)?/?$`)

func newBackupTarget(e *cli.Env) *cobra.Command {
	return cli.Group("target", "manage backup targets: the directories and S3 buckets that store backups",
		newBackupTargetAdd(e), newBackupTargetSet(e), newBackupTargetList(e), newBackupTargetRemove(e))
}

// targetFlags are the settings of a target that can change.
type targetFlags struct {
	credentials, authority, bandwidth string
	lock, verifyEvery                 time.Duration
	readOnly                          bool
}

func (t *targetFlags) declare(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.credentials, "credentials-file", "",
		"file with the bucket's access keys: like ~/.aws/credentials, or the provider's CSV or JSON file")
	f.StringVar(&t.authority, "ca-file", "", "PEM file with the endpoint's certificate authority, if the hosts do not already trust it")
	f.StringVar(&t.bandwidth, "bandwidth", "", "bandwidth limit of each host in bytes per second, such as 20M; 0 means no limit")
	flags.DurationVar(f, &t.lock, "lock",
		"protect new backups from deletion for this long, such as 14d; requires a bucket with Object Lock")
	flags.DurationVar(f, &t.verifyEvery, "verify-every",
		"time between automatic verifications of a sample; a new target has 1d, and 0 turns them off")
	f.BoolVar(&t.readOnly, "read-only", false,
		"only restore from the target and never change it, as for a rehearsal; --read-only=false ends that")
}

func (t *targetFlags) read(e *cli.Env, cmd *cobra.Command) (req api.SetBackupTarget, err error) {
	if cmd.Flags().Changed("lock") {
		req.LockMs = new(t.lock.Milliseconds())
	}
	if cmd.Flags().Changed("verify-every") {
		req.VerifyEveryMs = new(t.verifyEvery.Milliseconds())
	}
	if cmd.Flags().Changed("read-only") {
		req.ReadOnly = &t.readOnly
	}
	if cmd.Flags().Changed("bandwidth") {
		req.BytesPerSecond = new(int64)
		if t.bandwidth != "0" {
			*req.BytesPerSecond, err = flags.Size(e, "--bandwidth", strings.TrimSuffix(t.bandwidth, "/s"), 1)
		}
	}
	if err == nil && t.authority != "" {
		req.Authority, err = userinput.TextFile(t.authority, maxSecretFileBytes)
	}
	if err != nil || t.credentials == "" {
		return req, err
	}
	text, err := userinput.TextFile(t.credentials, maxSecretFileBytes)
	if err != nil {
		return req, err
	}
	req.AccessKey, req.SecretKey, err = userinput.S3Credentials(text)
	if err != nil {
		return req, fmt.Errorf("file %q: %w", t.credentials, err)
	}
	return req, nil
}

func newBackupTargetAdd(e *cli.Env) *cobra.Command {
	var req api.AddBackupTarget
	var flags targetFlags
	keyFile := ""
	cmd := &cobra.Command{
		Use:   "add NAME (s3://BUCKET/PREFIX | DIR) --key-file FILE",
		Short: "add a directory or an S3 bucket as a target",
		Long: `Add a target to back up to, or to restore from. The command tests the target from every
host.

Backups are encrypted with the key in --key-file. If the file does not exist, the command
generates a key. Keep the file outside the cluster: no backup can be restored without it.

A directory, such as an NFS mount, must have the same path at all hosts. A bucket must exist. Its endpoint,
region and credentials come from the flags, or else from AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID
and AWS_SECRET_ACCESS_KEY. The hosts contact nothing but that endpoint, except that Amazon's global
one, s3.amazonaws.com, stands for the endpoint of the bucket's region.`,
		Example: `  scstore backup target add nas /mnt/backup --key-file backup.key
  scstore backup target add cloud s3://backups/prod --endpoint https://s3.example.com \
      --credentials-file s3.txt --key-file backup.key --lock 14d`,
		Args: cli.ExactArgs("NAME", "LOCATION"),
	}
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		req.Name, req.URL = args[0], args[1]
		if keyFile == "" {
			return cli.UsageError(cmd, "--key-file is missing")
		}
		req.SetBackupTarget, err = flags.read(e, cmd)
		if err != nil {
			return err
		} else if err := completeLocation(e, &req); err != nil {
			return err
		}
		return addBackupTarget(cmd.Context(), e, c, req, keyFile)
	})
	flags.declare(cmd)
	cmd.Flags().StringVar(&keyFile, "key-file", "", "file with the encryption key of the backups; created if it does not exist")
	cmd.Flags().StringVar(&req.Endpoint, "endpoint", "", "URL of the S3 server, such as https://s3.example.com")
	cmd.Flags().StringVar(&req.Region, "region", "", "region of the bucket (default: ask the server)")
	return cmd
}

// absoluteLocation makes the path of a folder absolute. It leaves URLs and SERVER:PATH to the host.
func absoluteLocation(location string) (string, error) {
	if first, _, _ := strings.Cut(location, "/"); location == "" || strings.Contains(first, ":") {
		return location, nil
	}
	return filepath.Abs(location)
}

func endpointURL(endpoint string) string {
	if endpoint != "" && !strings.Contains(endpoint, "://") {
		return "https://" + endpoint
	}
	return endpoint
}

// completeLocation makes the path of a folder absolute, and takes from the environment what a bucket lacks.
func completeLocation(e *cli.Env, req *api.AddBackupTarget) (err error) {
	if !strings.HasPrefix(req.URL, "s3://") {
		req.URL, err = absoluteLocation(req.URL)
		return err
	}
	req.Endpoint = endpointURL(cmp.Or(req.Endpoint, e.Getenv("AWS_ENDPOINT_URL_S3"), e.Getenv("AWS_ENDPOINT_URL")))
	if !amazonRegional.MatchString(req.Endpoint) { // the region in such a name counts for more than that of the shell
		req.Region = cmp.Or(req.Region, e.Getenv("AWS_REGION"), e.Getenv("AWS_DEFAULT_REGION"))
	}
	if req.AccessKey == "" {
		req.AccessKey, req.SecretKey = e.Getenv("AWS_ACCESS_KEY_ID"), e.Getenv("AWS_SECRET_ACCESS_KEY")
		if e.Getenv("AWS_SESSION_TOKEN") != "" {
			return userinput.ErrTemporaryCredentials
		}
	}
	return nil
}

func addBackupTarget(ctx context.Context, e *cli.Env, c *api.Client, req api.AddBackupTarget, keyFile string) error {
	key, created, err := readOrCreateKey(keyFile)
	if err != nil {
		return fmt.Errorf("key file %q: %w", keyFile, err)
	}
	req.Key = hex.EncodeToString(key)
	t, err := c.AddBackupTarget(ctx, req)
	// After any other error the target may know the key, so the file has to stay.
	refused := errors.Is(err, scstore.ErrDenied) || errors.Is(err, scstore.ErrInvalid) || errors.Is(err, scstore.ErrExists) ||
		errors.Is(err, scstore.ErrVersion)
	if created && refused {
		e.Message("%s does not exist, so a new key was tried", keyFile)
		return errors.Join(err, os.Remove(keyFile))
	} else if created {
		e.Message("warning: a new key is in %s; keep a copy outside the cluster, because no backup can be restored without it", keyFile)
	}
	if err != nil {
		return err
	}
	content := "it has been used before: scstore backup ls --from " + t.Name + " lists its backups"
	if t.Created {
		content = "it is new, and has no backups"
	}
	e.Message("added backup target %q at %s, with key %s; %s", t.Name, t.URL, t.KeyID, content)
	show.Warnings(e, t.Warnings)
	return e.Print(t, nil)
}

// readOrCreateKey returns the key of a file. A new file is durable before any host learns its key.
func readOrCreateKey(path string) (key []byte, created bool, err error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		content, err := userinput.File(path, maxSecretFileBytes)
		if err == nil {
			key, err = userinput.BackupKey(content)
		}
		return key, false, err
	}
	key = make([]byte, userinput.BackupKeyBytes)
	rand.Read(key)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, false, err
	}
	_, err = fmt.Fprintf(f, "# The key of scstore backups. Keep it secret, and keep a copy outside the cluster.\n%x\n", key)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return nil, false, errors.Join(err, os.Remove(path))
	}
	folder, err := os.Open(filepath.Dir(path))
	if err == nil {
		err = errors.Join(folder.Sync(), folder.Close())
	}
	return key, true, err
}

func newBackupTargetSet(e *cli.Env) *cobra.Command {
	var flags targetFlags
	var location, endpoint, region string
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "change the settings or the location of a target",
		Long: `Change a target, and test it from every host. Without flags, the command only runs the test.
A new bandwidth limit also applies to running transfers. --lock 0 stops locking new backups;
existing locks cannot be shortened.

Use --endpoint or --location when the target has moved. The new place must have the same
objects. Running backups and restores continue there.`,
		Example: "  scstore backup target set cloud --bandwidth 20M",
		Args:    cli.ExactArgs("NAME"),
	}
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		req, err := flags.read(e, cmd)
		if err != nil {
			return err
		}
		req.Endpoint, req.Region = endpointURL(endpoint), region
		req.URL, err = absoluteLocation(location)
		if err != nil {
			return err
		}
		t, err := c.SetBackupTarget(cmd.Context(), args[0], req)
		if err != nil {
			return err
		}
		show.Warnings(e, t.Warnings)
		return e.Print(t, func(w io.Writer) { printBackupTargets(w, []api.BackupTarget{t}) })
	})
	flags.declare(cmd)
	cmd.Flags().StringVar(&location, "location", "", "new directory or s3://BUCKET/PREFIX of the same target")
	cmd.Flags().StringVar(&endpoint, "endpoint", "", "new URL of the S3 server")
	cmd.Flags().StringVar(&region, "region", "", "new region of the bucket")
	return cmd
}

func newBackupTargetList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the targets",
		Long: `List the backup targets. The byte and request counts are totals for all hosts, each since
its last start.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			status, err := c.BackupStatus(cmd.Context())
			if err != nil {
				return err
			}
			show.Warnings(e, status.Warnings)
			return e.Print(status.Targets, func(w io.Writer) {
				printBackupTargets(w, status.Targets)
				printTargetProblems(w, status.Targets)
			})
		}),
	}
}

func printBackupTargets(w io.Writer, list []api.BackupTarget) {
	fmt.Fprintln(w, "TARGET\tLOCATION\tLOCK\tCAP\tSENT\tRECEIVED\tREQUESTS\tVERIFIED")
	for _, t := range list {
		limit, traffic := "-", "-\t-\t-"
		if t.BytesPerSecond > 0 {
			limit = show.Size(t.BytesPerSecond) + "/s"
		}
		if n := t.Traffic; n != nil {
			traffic = fmt.Sprintf("%s\t%s\t%d", show.Size(n.SentBytes), show.Size(n.ReceivedBytes), n.Requests())
			if n.Failures > 0 {
				traffic += fmt.Sprintf(" (%d failed)", n.Failures)
			}
		}
		location := cmp.Or(cli.OneLine(t.URL), "-")
		if t.ReadOnly {
			location += " (read-only)"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", t.Name, location, periodOrDash(t.LockMs), limit, traffic, verifiedText(&t))
	}
}

func verifiedText(t *api.BackupTarget) string {
	last := "never"
	if t.VerifiedAt != nil {
		last = showMoment(*t.VerifiedAt)
	}
	if t.VerifyEveryMs == 0 {
		return last + " (no schedule)"
	}
	return last + " (every " + show.Duration(t.VerifyEveryMs) + ")"
}

// printTargetProblems follows a table of targets with what their verifications have found.
func printTargetProblems(w io.Writer, list []api.BackupTarget) {
	for _, t := range list {
		printSection(w, "PROBLEMS AT "+t.Name, t.Warnings, func(problem string) []string { return []string{problem} })
	}
}

func periodOrDash(ms int64) string {
	if ms == 0 {
		return "-"
	}
	return show.Duration(ms)
}

func newBackupTargetRemove(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rm NAME",
		Short: "remove a target from the cluster, and keep its backups",
		Long: `Remove a target, its key and its credentials from the cluster. The backups at the target are
kept. To restore them, add the target again with its key file. New backups then start from
scratch.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			t, err := c.RemoveBackupTarget(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("removed backup target %q; the backups at %s stay, and need key %s", t.Name, t.URL, t.KeyID)
			return e.Print(t, nil)
		}),
	}
}
