package serve

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/host"
	"scstore/internal/storage/encryption"
)

const setupHelp = `Set up this machine as a host, start its service, and enable the service at boot. On a
terminal, the command prompts for its settings unless you pass flags.

  scstore setup --site ams                on the first host: create a cluster
  scstore host token --site fra > token   on the first host: create a join token
  scstore setup --join @token             on the new host: join the cluster

In the firewall, open UDP port 7400 between the hosts, and TCP port 7443 for the web page.
The first host creates the account admin, and prints its password once. All other settings
are in the settings file, which the command creates if it is missing. It is safe to repeat
the command. To change the address, stop the service first.

--encrypt encrypts a new data directory with the kernel's fscrypt, and prints a recovery
key once. Keep that key away from this machine. At each start, the host gets its data key
from a systemd credential that setup creates, or from --data-key-file or --data-key-command.
On an encrypted host, repeat the command to change the data key; no data are rewritten. If
the old key is lost, it asks for the recovery key, or reads that from standard input.

After setup, the host refuses to start with an empty data directory, such as the mount point of a
missing disk. The ID of its store is recorded next to the settings file, in a file that ends
in .store.`

const (
	// hostPort is the UDP port between hosts.
	hostPort = "7400"
	// firstConfig is the content of a configuration file that was missing.
	firstConfig = "# The keys are the flags of scstore serve --help.\napi: https://:7443\n"
	firstAdmin  = "admin"
)

// answers are what setup must know.
type answers struct {
	site, name, address, join string
	witness, encrypt          bool
	dataKey                   encryption.Source
}

// setupResult is what setup prints.
type setupResult struct {
	Site     string `json:"site"`
	Host     string `json:"host"`
	Page     string `json:"page,omitempty"`
	User     string `json:"user,omitempty"` // of a new account
	Password string `json:"password,omitempty"`
	Started  bool   `json:"started"`

	RecoveryKey string `json:"recovery_key,omitempty"` // of an encrypted data directory, until it has been shown
}

// NewSetup returns the command "scstore setup".
func NewSetup(e *cli.Env) *cobra.Command {
	var a answers
	file, noStart := "", false
	cmd := &cobra.Command{
		Use:   "setup [--site SITE | --join TOKEN] [--address HOST[:PORT]] [--encrypt]",
		Short: "set up this machine as a host, and start its service",
		Long:  setupHelp,
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, name := range dataKeyFlags {
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return cli.UsageError(cmd, "--"+name+" is empty")
				}
			}
			if file != defaultConfig && !noStart {
				return cli.UsageError(cmd, "the service reads "+defaultConfig+", so another --config needs --no-start")
			}
			if _, err := os.Stat("/run/systemd/system"); err != nil && !noStart {
				return scstore.Hint(fmt.Errorf("systemd is not running on this machine: %w", scstore.ErrNotFound),
					"add --no-start, and start the host yourself")
			}
			if os.Geteuid() != 0 && !noStart {
				return scstore.Hint(fmt.Errorf("only root can start the service: %w", scstore.ErrDenied), "run the command with sudo")
			}
			if fd, ok := e.Terminal(); ok && cmd.Flags().NFlag() == 0 {
				if err := a.ask(e, fd); err != nil {
					return err
				}
			}
			return setUp(cmd.Context(), e, file, a, !noStart)
		},
	}
	f := cmd.Flags()
	f.StringVar(&a.site, "site", "", `this host's site (default: the site of the join token, otherwise "default")`)
	f.StringVar(&a.name, "name", "", "this host's name in the cluster (default: the hostname)")
	f.StringVar(&a.address, "address", "", "address at which other hosts reach this one (default: the machine's addresses)")
	f.StringVar(&a.join, "join", "", "token of the cluster to join, or @FILE (env SCSTORE_JOIN_TOKEN)")
	f.BoolVar(&a.witness, "witness", false, "make this host a witness, which counts towards the quorum but stores no volumes")
	f.BoolVar(&a.encrypt, "encrypt", false, "encrypt the data directory, or change its key")
	defineDataKey(f, &a.dataKey)
	f.StringVar(&file, "config", defaultConfig, "path of the settings file")
	f.BoolVar(&noStart, "no-start", false, "prepare the host, but do not start the service")
	return cmd
}

func (a *answers) ask(e *cli.Env, fd int) (err error) {
	one := func(answer *string, question string) {
		if err == nil {
			*answer, err = e.Ask(fd, question, false)
			*answer = strings.TrimSpace(*answer)
		}
	}
	one(&a.join, "To join a cluster, paste a token from scstore host token. To create a new cluster, press Enter: ")
	if a.join == "" {
		one(&a.site, "The name of this site, such as ams or office: ")
	}
	one(&a.address, "The address at which other hosts reach this one. For the machine's own, press Enter: ")
	return err
}

// into puts the answers before the values of the file. Errors: ErrInvalid if the file contradicts one, because the
// file counts at the next start.
func (a answers) into(s *serveFlags, file string) error {
	o, inFile := &s.o, s.o
	o.Site, o.Name, o.Witness, s.join = cmp.Or(a.site, o.Site), cmp.Or(a.name, o.Name), a.witness || o.Witness, cmp.Or(a.join, s.join)
	if _, _, err := net.SplitHostPort(a.address); err == nil {
		o.Advertise = []string{a.address}
	} else if _, port, _ := net.SplitHostPort(o.Listen); a.address != "" {
		o.Advertise = []string{net.JoinHostPort(strings.Trim(a.address, "[]"), cmp.Or(port, hostPort))}
	}
	for _, v := range []struct{ key, file, answer string }{
		{"site", inFile.Site, o.Site}, {"name", inFile.Name, o.Name},
		{"advertise", strings.Join(inFile.Advertise, ", "), strings.Join(o.Advertise, ", ")},
	} {
		if v.file != "" && v.file != v.answer {
			return scstore.Hint(fmt.Errorf("you asked for %s, but %s sets %s: %s, which would override it at every start: %w",
				v.answer, file, v.key, v.file, scstore.ErrInvalid),
				"change or remove that key, and repeat the command")
		}
	}
	return nil
}

// setUp opens the host once in this process, so that errors appear here and no file holds the token. The folder
// keeps the answers.
func setUp(ctx context.Context, e *cli.Env, file string, a answers, start bool) error {
	if err := writeIfMissing(file, firstConfig); err != nil {
		return fmt.Errorf("write the configuration: %w", err)
	}
	flags, values := configFlags()
	conf, err := loadConfig(file, flags, values)
	if err == nil {
		err = a.into(values, file)
	}
	if err != nil {
		return err
	}
	o, err := values.options(e)
	if err != nil {
		return err
	}
	o.Logger, o.Setup = nil, true
	recoveryKey := ""
	if a.encrypt || a.dataKey.IsSet() || o.DataKey.IsSet() {
		x := encrypter{e: e, conf: conf, o: o, asked: a.encrypt, given: a.dataKey}
		o.DataKey, recoveryKey, err = x.run(ctx)
	} else {
		err = host.Unlock(ctx, o)
	}
	if err != nil {
		return err
	}
	result, running, err := runningHost(ctx, o, host.ClaimOf(file))
	if !running {
		e.Message("preparing %s", o.Dir)
		result, err = prepareHost(ctx, e, o, conf)
	}
	if err != nil {
		return err
	}
	result.RecoveryKey = recoveryKey
	claim(e, conf, o.Dir)
	for _, f := range host.CopyOnWriteWarning(o.Dir) {
		e.Message("warning: %s; %s", f.Message, f.Hint)
	}
	if start {
		err = startService(ctx)
	}
	result.Started = running || start && err == nil
	printErr := printSetup(e, result, file) // the password exists, also if the start has failed
	if printErr == nil && recoveryKey != "" {
		printErr = markShown(o.Dir)
	}
	return errors.Join(err, printErr)
}

func writeIfMissing(file, content string) error {
	if _, err := os.Lstat(file); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))
}

// runningHost describes the host, if it runs already. Errors: ErrExists if it is not what was asked for; ErrBusy if
// only a start can make it so; ErrInvalid for the settings.
func runningHost(ctx context.Context, o host.Options, claim host.Claim) (result setupResult, running bool, err error) {
	addr, err := api.ParseAddr(cmp.Or(o.API, "unix:"+filepath.Join(o.Dir, cli.APISocket)))
	if err != nil {
		return result, false, nil // the start says what is wrong
	}
	c := api.NewClient(addr)
	defer c.Close()
	s, err := c.Status(ctx)
	if err != nil {
		return result, false, nil
	}
	result = resultOf(s)
	if o.Join != "" && s.Cluster.HostsKnown == 1 || cmp.Or(o.Site, result.Site) != result.Site ||
		cmp.Or(o.Name, result.Host) != result.Host {
		return result, true, scstore.Hint(fmt.Errorf("this machine is host %s of site %s already: %w",
			result.Host, result.Site, scstore.ErrExists),
			"to start over without the existing data, stop the service, and move %s and %s away",
			shell.Quote(o.Dir), shell.Quote(string(claim)))
	}
	changes, err := host.Verify(o)
	if err == nil && (changes.Addresses || changes.Rejoin) {
		err = scstore.Hint(fmt.Errorf("host %s is running, and must be stopped to change its address or to join again: %w",
			result.Host, scstore.ErrBusy),
			"stop the host (systemctl stop scstore), and repeat the command; its VMs wait for their disks meanwhile")
	}
	return result, true, err
}

func resultOf(s api.Status) setupResult {
	page, _, _ := strings.Cut(s.APITLS, "#")
	return setupResult{Site: s.Cluster.Site, Host: s.Cluster.Host, Page: page}
}

// prepareHost founds or joins a cluster. A single host without accounts gets the first one.
func prepareHost(ctx context.Context, e *cli.Env, o host.Options, conf *config) (result setupResult, err error) {
	h, err := openClaimed(ctx, e, o, conf)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	s, err := h.Status(ctx)
	result = resultOf(s)
	if err != nil || o.Join != "" || s.Cluster.HostsKnown > 1 || result.Page == "" {
		return result, err
	}
	if users, err := h.Users(ctx); err != nil || len(users) > 0 {
		return result, err
	}
	result.User, result.Password = firstAdmin, strings.ToLower(rand.Text())
	_, err = h.AddUser(ctx, api.AddUser{Name: result.User, Password: result.Password, Role: scstore.RoleAdmin})
	return result, err
}

// startService returns when the host serves: the service tells systemd.
func startService(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "systemctl", "enable", "--now", "scstore.service").CombinedOutput()
	if err != nil {
		return scstore.Hint(fmt.Errorf("start the service: %s: %w", cli.OneLine(string(out)), err),
			"see journalctl -u scstore; if the unit is missing, install the package or run make install")
	}
	return nil
}

func (r setupResult) printRecoveryKey(w io.Writer) {
	if r.RecoveryKey != "" {
		fmt.Fprintf(w, "recovery key\t%s\n", r.RecoveryKey)
		fmt.Fprintln(w, "\t(shown once; it opens the disk anywhere, so keep it secret, and away from this machine)")
	}
}

func printSetup(e *cli.Env, r setupResult, file string) error {
	return e.Print(r, func(w io.Writer) {
		fmt.Fprintf(w, "host\t%s of site %s\n", r.Host, r.Site)
		if r.Page != "" {
			fmt.Fprintf(w, "page\t%s\n", r.Page)
		}
		if r.User != "" {
			fmt.Fprintf(w, "user\t%s\npassword\t%s (shown once; scstore user passwd %s changes it)\n", r.User, r.Password, r.User)
		}
		r.printRecoveryKey(w)
		if !r.Started && file == defaultConfig && shell.Host() == shell.AsService {
			fmt.Fprintln(w, "start it\tsystemctl enable --now scstore")
		} else if !r.Started {
			fmt.Fprintf(w, "start it\tscstore serve --config %s\n", shell.Quote(file))
		}
		fmt.Fprintln(w, "a first image\tscstore image import FILE NAME")
		fmt.Fprintln(w, "another site\tscstore host token --site SITE here, then scstore setup there")
	})
}
