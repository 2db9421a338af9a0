package serve

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/host"
	"scstore/internal/storage/encryption"
)

// reloadable are the keys that a running host can follow.
var reloadable = []string{"log-level", "quiet", "socket-mode", "socket-group", "scrub-every", "scrub-rate"}

// verify finds the mistakes with which a start would fail.
func (c *config) verify(o host.Options) error {
	if missing := c.checkClaim(o.Dir); missing != nil && !joinsAnew(o, missing) {
		return missing
	}
	_, err := host.Verify(o)
	return err
}

// runningConfig is the configuration file of a host that runs. Safe for concurrent use.
type runningConfig struct {
	e *cli.Env

	mu sync.Mutex
	*config
	o host.Options // in force

	workingKey keyState
}

// proposal is what the file says now.
type proposal struct {
	values settings
	flags  *pflag.FlagSet
	level  slog.Level
	o      host.Options // of the next start
	soon   []string     // changed keys that a reload applies
	later  []string     // changed keys that need a restart
}

// propose reads the file again, and checks it if it has changed. Precondition: mu is held.
func (r *runningConfig) propose() (p proposal, err error) {
	var values *serveFlags
	p.flags, values = configFlags()
	*values = r.given
	p.values, err = r.read(p.flags)
	if err != nil {
		return p, err
	}
	p.flags.VisitAll(func(f *pflag.Flag) {
		switch {
		case slices.Equal(p.values[f.Name], r.applied[f.Name]):
		case slices.Contains(dataKeyFlags, f.Name): // A host that runs needs no key.
		case slices.Contains(reloadable, f.Name):
			p.soon = append(p.soon, f.Name)
		default:
			p.later = append(p.later, f.Name)
		}
	})
	if err := r.checkDataKey(values.o); err != nil || p.soon == nil && p.later == nil {
		return p, err
	}
	quiet := p.flags.Lookup("quiet").Value.String() == "true" || slices.Contains(r.fixed, "quiet") && r.e.Quiet
	p.level, err = values.logLevel.level(quiet, r.e.Getenv)
	if err != nil {
		return p, err
	}
	if slices.Contains(r.fixed, "join") { // its file is no setting, and may be gone
		values.join = ""
	}
	p.o, err = values.withToken(&cli.Env{Getenv: r.e.Getenv, Quiet: true}) // no messages at each status
	if err != nil {
		return p, err
	}
	return p, r.verify(p.o)
}

// keyCheckTimeout is how long a status waits for a new data-key-command.
const keyCheckTimeout = 3 * time.Second

// keyState tells whether a source of the data key may deliver something else than before.
type keyState struct {
	source encryption.Source
	digest [sha256.Size]byte // of its file or credential
}

func (c *config) keyStateOf(source encryption.Source) keyState {
	file := source.File
	if own := credentialOf(c.path); source == own.source() {
		file = string(own)
	}
	content, _ := userinput.File(file, encryption.MaxKeyBytes) // A file that is gone is a change too.
	return keyState{source, sha256.Sum256(content)}
}

// checkDataKey tries the source of the key if it has changed since it last worked. Precondition: mu is held.
func (r *runningConfig) checkDataKey(next host.Options) error {
	state := r.keyStateOf(next.DataKey)
	if state == r.workingKey || !next.DataKey.IsSet() && !r.o.DataKey.IsSet() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), keyCheckTimeout)
	defer cancel()
	if err := host.Unlock(ctx, next); err != nil {
		return err
	}
	r.workingKey = state
	return nil
}

// findings says how the file differs from what is in force. It reads the file each time, so that a mistake is known
// before the next start, also if nobody has asked for a reload.
func (r *runningConfig) findings() []api.Finding {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.path == "" {
		return nil
	}
	f := api.Finding{Severity: api.SeverityWarning, Subject: "settings"}
	switch p, err := r.propose(); {
	case err != nil:
		f.Severity, f.Message = api.SeverityError, fmt.Sprintf("this host would fail to restart with its current settings: %v", err)
		f.Hint = "correct " + shell.Quote(r.path)
		if hinted, ok := errors.AsType[*scstore.HintError](err); ok {
			f.Hint += ": " + hinted.Hint
		}
	case p.later != nil:
		f.Message = fmt.Sprintf("changes in %s take effect only after a restart: %s", r.path, strings.Join(p.later, ", "))
		f.Hint = "restart the host (systemctl restart scstore); its VMs keep running"
	case p.soon != nil:
		f.Message = fmt.Sprintf("changes in %s take effect only after a reload: %s", r.path, strings.Join(p.soon, ", "))
		f.Hint = "run systemctl reload scstore, or send SIGHUP"
	default:
		return nil
	}
	return []api.Finding{f}
}

// follow reloads the file at each signal, until ctx ends.
func (r *runningConfig) follow(ctx context.Context, signals <-chan os.Signal, h *host.Host) {
	for log := r.o.Logger; ; {
		select {
		case <-ctx.Done():
			return
		case <-signals:
		}
		if later, err := r.reload(h); err != nil {
			log.Error("the configuration stays as it was", "err", err)
		} else if later != nil {
			log.Warn("the configuration was read again, and some changes need a restart", "keys", strings.Join(later, ","))
		} else {
			log.Log(ctx, max(slog.LevelInfo, min(r.e.LogLevel.Level(), slog.LevelWarn)),
				"the configuration was read again", "log_level", r.e.LogLevel.Level())
		}
	}
}

// reload applies the changes of the file that a running host can follow, and returns the keys of the others.
func (r *runningConfig) reload(h *host.Host) (later []string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, err := r.propose()
	if err != nil || p.soon == nil {
		return p.later, err
	}
	if p.o.SocketMode != r.o.SocketMode || p.o.SocketGroup != r.o.SocketGroup {
		if err := h.AdmitToSockets(p.o.SocketMode, p.o.SocketGroup); err != nil {
			return nil, err
		}
		r.o.SocketMode, r.o.SocketGroup = p.o.SocketMode, p.o.SocketGroup
	}
	h.ScrubAt(p.o.ScrubEvery, p.o.ScrubBytesPerSecond)
	r.e.LogLevel.Set(p.level)
	for _, key := range p.soon {
		r.applied[key] = p.values[key]
	}
	return p.later, nil
}
