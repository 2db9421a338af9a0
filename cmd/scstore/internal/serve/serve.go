package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/internal/base/userinput"
	"scstore/internal/host"
)

const serveHelp = `Run a host in the foreground. To run it as a systemd service instead, use scstore setup.

The host creates its data directory (--dir) if necessary, and requires no
configuration. Once the host is serving, it prints "ready" on standard error and notifies
systemd. SIGTERM or SIGINT stops it cleanly. A second signal stops it immediately, still
without losing flushed writes. SIGUSR2 stops it for a restart: programs that use its mount
wait up to 60 s for the next start, and keep their open files.

Local clients connect through unix sockets with mode 0600. Anyone who can open the sockets
has full access to the store. --socket-mode and --socket-group admit other users, who also
need access to the data directory. Sockets passed in by systemd (FileDescriptorName=nbd or api)
replace the default sockets, and keep their own modes.

Clients on other machines use TLS:

  scstore serve --api https://:7443 --nbd nbds://:10809

The host listens on these addresses in addition to the sockets. Issue client certificates
with scstore nbd certificate.

Every host belongs to a cluster, whose hosts agree on who writes each volume and which data
is the newest. A new data directory starts a one-host cluster at the site given by --site. Other
hosts can join once you set --listen, now or at a later start. Each needs a token from
scstore host token. Volumes stay where they are until you move them or place them at another
site.

Hosts connect to each other's --listen address over UDP, and fall back to TCP. Connections
are encrypted, with certificates from the cluster's own certificate authority. A host
advertises its machine's addresses; behind NAT, set the public address with --advertise. A
joining host listens on :7400 by default.

A token admits one host, so keep it secret until it is used. Pass it as @FILE or in
SCSTORE_JOIN_TOKEN, because every user of the machine can read command lines. The data directory
remembers the cluster, --site, --name, --listen, --advertise, --witness and --spot. Other
flags, such as --api, --nbd and --openstack, are needed at every start, so keep them in a
settings file (--config).

The settings file is YAML. Its keys are the flags below without their dashes, plus json and
quiet. A repeatable flag takes a list. The command line overrides the file. SIGHUP reloads
the file, and applies log-level, quiet, socket-mode, socket-group, scrub-every and
scrub-rate. Other changes need a restart. The log, scstore status and scstore doctor report
pending changes, and mistakes that would make the next start fail. --check validates the
settings and exits; you can use it while the host is running.

A host that scstore setup --encrypt has prepared starts only with its key, from
--data-key-file or --data-key-command. Either may also deliver the recovery key. --check
unlocks the data directory too, as commands with --dir need after a reboot.

Once scstore setup has used a settings file, the host refuses to start with an empty data directory,
such as the mount point of a missing disk.`

// serveFlags are the values of the flags of serve.
type serveFlags struct {
	o                          host.Options
	mapMemory, scrubRate, join string
	logLevel                   levelFlag
}

// NewServe returns the command "scstore serve".
func NewServe(e *cli.Env) *cobra.Command {
	flags, file, check := new(serveFlags), "", false
	cmd := &cobra.Command{
		Use:   "serve --dir DIR [--site SITE] [--listen HOST:PORT] [--join TOKEN]",
		Short: "run a host in the foreground",
		Long:  serveHelp,
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			conf, err := loadConfig(file, cmd.Flags(), flags)
			if err != nil {
				return err
			}
			protectFromLogReader(e)
			o, err := flags.options(e)
			if err != nil {
				return err
			}
			if check {
				return checkSettings(cmd.Context(), e, o, conf)
			}
			return serve(cmd.Context(), e, o, conf)
		},
	}
	flags.define(cmd.Flags())
	cmd.Flags().StringVar(&file, "config", "", "YAML settings file, such as "+defaultConfig)
	cmd.Flags().BoolVar(&check, "check", false, "only check that a host can start with these flags and settings")
	return cmd
}

// checkSettings carries out serve --check.
func checkSettings(ctx context.Context, e *cli.Env, o host.Options, conf *config) error {
	if err := host.Unlock(ctx, o); err != nil {
		return err
	}
	if err := conf.verify(o); err != nil {
		return err
	}
	result := struct {
		Valid bool `json:"valid"`
	}{true}
	return e.Print(result, func(w io.Writer) { fmt.Fprintln(w, "the settings are valid") })
}

func (s *serveFlags) define(f *pflag.FlagSet) {
	o := &s.o
	f.StringVar(&o.Dir, "dir", cli.DefaultDir, "the data directory of the host")
	doorFlags(f, o)
	f.StringVar(&o.Site, "site", "", `this host's site (default: the site of the join token, otherwise "default")`)
	f.StringVar(&o.Name, "name", "", "this host's name in the cluster (default: the hostname, plus a number if the name is taken)")
	f.StringVar(&o.Listen, "listen", "", "host:port on which to listen for other hosts (default: none; with --join :7400)")
	f.StringArrayVar(&o.Advertise, "advertise", nil,
		"host:port at which other hosts reach this one; may be repeated; auto resets it to the machine's addresses")
	f.StringVar(&s.join, "join", "", "token of the cluster to join, or @FILE (env SCSTORE_JOIN_TOKEN)")
	f.BoolVar(&o.Witness, "witness", false, "make this host a witness, which counts towards the quorum but stores no volumes")
	f.Var(flags.OrNever(&o.ScrubEvery), "scrub-every", "interval between automatic scrubs, or never (default 30d)")
	f.StringVar(&s.scrubRate, "scrub-rate", "", "read rate of automatic scrubs in bytes per second (default 50M)")
	f.Var(&s.logLevel, "log-level", "debug, info, warn or error (default info, or warn with --quiet; env SCSTORE_LOG_LEVEL)")
	defineDataKey(f, &o.DataKey)
	eventFlags(f, o)
	scheduleFlags(f, o)
	f.StringVar(&s.mapMemory, "map-memory", "", "memory for the block index (default 32M)")
}

// sized returns the options of a host with the sizes that the flags name.
func (s *serveFlags) sized(e *cli.Env) (o host.Options, err error) {
	o = s.o
	if s.mapMemory != "" {
		o.MapMemoryBytes, err = flags.Size(e, "--map-memory", s.mapMemory, scstore.BlockSize)
	}
	if s.scrubRate != "" && err == nil {
		o.ScrubBytesPerSecond, err = flags.Size(e, "--scrub-rate", s.scrubRate, 1)
	}
	return o, err
}

// withToken returns the options of a host with the sizes and the token that the flags name.
func (s *serveFlags) withToken(e *cli.Env) (host.Options, error) {
	o, err := s.sized(e)
	if err == nil {
		o.Join, err = joinToken(e, s.join)
	}
	return o, err
}

// options returns all options of a host.
func (s *serveFlags) options(e *cli.Env) (host.Options, error) {
	level, err := s.logLevel.level(e.Quiet, e.Getenv)
	if err != nil {
		return host.Options{}, err
	}
	e.LogLevel.Set(level)
	o, err := s.withToken(e)
	o.Version, o.Logger = e.Version, newLogger(e)
	o.Fatal = func(err error) {
		e.PrintError(err)
		os.Exit(cli.ExitCode(err))
	}
	return o, err
}

// doorFlags adds the flags that say where clients find the host, and who may enter.
func doorFlags(f *pflag.FlagSet, o *host.Options) {
	f.Var(listenFlag{&o.API, &o.APITLS}, "api", "address of the API (default unix:DIR/api.sock); https://HOST:PORT adds a TLS listener")
	f.Var(listenFlag{&o.NBD, &o.NBDTLS}, "nbd",
		"address of the NBD server (default unix:DIR/nbd.sock); nbds://HOST:PORT adds a TLS listener")
	f.StringVar(&o.OpenStack, "openstack", "", "serve the OpenStack APIs on this HOST:PORT, with TLS and authentication")
	f.StringVar(&o.TLSCert, "tls-cert", "",
		"PEM file with the certificate for https and nbds (default: issued by the cluster's certificate authority)")
	f.StringVar(&o.TLSKey, "tls-key", "", "PEM file with the private key for --tls-cert")
	f.StringVar(&o.Mount, "mount", "", "mount all volumes and images on this directory (default: the one set with scstore mount)")
	f.StringVar(&o.MountNamespace, "mount-namespace", "",
		"mount namespace in which to mount, such as /proc/1/ns/mnt, if the host runs in a private one")
	f.StringVar(&o.NBDDefault, "nbd-default", "", "export to serve to NBD clients that do not ask for one by name")
	f.StringVar(&o.SocketMode, "socket-mode", "", "mode of the unix sockets, octal (default 0600)")
	f.StringVar(&o.SocketGroup, "socket-group", "", "group of the unix sockets, by name or number")
	f.BoolVar(&o.Insecure, "insecure", false, "allow host:port addresses without TLS, open to everybody who reaches them")
}

// scheduleFlags adds the flags for the scheduler, and for a host that its provider may take.
func scheduleFlags(f *pflag.FlagSet, o *host.Options) {
	f.BoolVar(&o.Spot, "spot", false, "mark this host as a spot instance: it never votes, and its data are copied to other hosts")
	f.StringVar(&o.Notices, "notices", "", "drain the host on a termination notice from aws, gcp, azure or a URL (default: off)")
	flags.DurationVar(f, &o.NoticeTime, "notice-time", "time allowed for the drain if a termination notice has no deadline (default 30s)")
	f.StringVar(&o.Prices, "prices", "", "file with the prices of the cluster's hosts and traffic; read again when it changes")
	flags.DurationVar(f, &o.SchedulePeriod, "schedule-period",
		"time between the scheduler's checks; must be the same on all hosts (default 5m)")
}

// listenFlag is the flag for the addresses of a front end, which may have one without TLS and one with.
type listenFlag struct{ plain, secure *string }

// Set sets one of them.
func (d listenFlag) Set(text string) error {
	if strings.Contains(text, "://") {
		*d.secure = text
	} else {
		*d.plain = text
	}
	return nil
}

// String returns the default.
func (d listenFlag) String() string { return "" }

// Type is the kind of value that help shows.
func (d listenFlag) Type() string { return "string" }

// maxTokenFileBytes bounds the file of a token; a token is much shorter.
const maxTokenFileBytes = 64 << 10

// joinToken returns the text of the token in --join, or else in the environment: the text
// itself, or the content of @FILE, or of FILE if that exists. It returns "" if there is
// neither. Errors: ErrNotFound, ErrInvalid; they do not contain the text.
func joinToken(e *cli.Env, flag string) (string, error) {
	text := flag
	if text == "" {
		text = e.Getenv("SCSTORE_JOIN_TOKEN")
	}
	name, isFile := strings.CutPrefix(text, "@")
	if _, err := os.Stat(name); err != nil && !isFile {
		return strings.TrimSpace(text), nil
	}
	token, err := userinput.TextFile(name, maxTokenFileBytes)
	if err == nil && strings.TrimSpace(token) == "" {
		err = fmt.Errorf("file %q has no token: %w", name, scstore.ErrInvalid)
	}
	if _, hinted := errors.AsType[*scstore.HintError](err); hinted && !errors.Is(err, scstore.ErrNotFound) {
		return "", fmt.Errorf("read the token: %w", err)
	}
	if err != nil {
		return "", scstore.Hint(fmt.Errorf("read the token: %w", err), "make a token on a host of the cluster: scstore host token > FILE")
	}
	return strings.TrimSpace(token), nil
}

// serveGCPercent makes a host collect garbage earlier than usual. Most of its heap are
// pages of the map, without pointers, so a collection is cheap and saves memory.
const serveGCPercent = 40

// serve runs a host until ctx ends. A signal is the normal end.
func serve(ctx context.Context, e *cli.Env, o host.Options, conf *config) error {
	hangups := make(chan os.Signal, 1)
	if conf.path != "" {
		signal.Notify(hangups, syscall.SIGHUP)
		defer signal.Stop(hangups)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(serveGCPercent)
	}
	if err := unlockToServe(ctx, o); err != nil {
		return err
	}
	running := &runningConfig{config: conf, e: e, o: o, workingKey: conf.keyStateOf(o.DataKey)}
	o.Settings, o.MountKeeper = running.findings, []string{os.Args[0], keepMount}
	starting := ctx
	ctx, release := untilRestart(ctx)
	defer release()
	h, err := openClaimed(starting, e, o, conf)
	if err != nil {
		return err
	}
	apiAddr, nbdAddr := h.Addrs()
	e.Message("data   %s", h.Dir())
	e.Message("api    %s", apiAddr)
	e.Message("nbd    %s", nbdAddr)
	for _, a := range h.SecureAddrs() {
		if a.Address != "" {
			e.Message("tls    %s", a)
		}
	}
	if a := h.OpenStackAddr(); a.Address != "" {
		e.Message("openstack https://%s/v3", a.Address)
	}
	c, err := h.Cluster(starting)
	if err != nil {
		return errors.Join(err, h.Close())
	}
	e.Message("site   %s, as host %s", c.Site, c.Host)
	if c.Listen != "" {
		e.Message("listen %s, UDP, for the other hosts", c.Listen)
	}
	if o.Insecure {
		e.Message("insecure: everybody who can reach the addresses without TLS can use them")
	}
	e.Message("ready")
	stop := context.AfterFunc(ctx, func() {
		e.Message("stopping: %v; a second signal stops at once", context.Cause(ctx))
	})
	defer stop()
	serving, served := context.WithCancel(ctx)
	var reloads sync.WaitGroup
	reloads.Go(func() { running.follow(serving, hangups, h) })
	err = h.Serve(ctx)
	served()
	reloads.Wait()
	if closeErr := h.Close(); err == nil {
		err = closeErr
	}
	if err != nil && !errors.Is(err, scstore.ErrClosed) {
		return fmt.Errorf("serve %s: %w", h.Dir(), err)
	}
	e.Message("stopped")
	return nil
}

// eventFlags defines the flags of a host that keeps events.
func eventFlags(f *pflag.FlagSet, o *host.Options) {
	flags.DurationVar(f, &o.KeepEvents, "keep-events", "how long this host keeps the events of the cluster (default 30d)")
	f.IntVar(&o.MaxEvents, "max-events", 0, "maximum number of events that this host keeps (default 100000)")
}
