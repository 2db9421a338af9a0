package serve

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/base/shell"
	"scstore/internal/host"
	"scstore/internal/storage/encryption"
)

// encrypter carries out the part of setup that encrypts the data directory, or changes its key.
type encrypter struct {
	e    *cli.Env
	conf *config
	o    host.Options // with the source of the key that is in the settings

	asked bool              // --encrypt was given
	given encryption.Source // on the command line
}

// keying is a data key, and where later starts get it.
type keying struct {
	source encryption.Source
	key    encryption.Key
	sealed []byte // the content of a new credential
}

// run leaves the directory encrypted and unlocked, and returns the source of its key. It returns the recovery key until that
// has been shown.
func (x *encrypter) run(ctx context.Context) (source encryption.Source, recoveryKey string, err error) {
	dir, err := encryption.Find(x.o.Dir)
	if err != nil {
		return source, "", err
	}
	if dir == nil {
		return x.create(ctx)
	}
	next, err := x.nextKeying(ctx, x.asked)
	if err != nil {
		return source, "", err
	}
	secret, err := x.open(ctx, dir, next.key)
	if err != nil {
		return source, "", err
	}
	if err := dir.Unlock(secret); err != nil {
		return source, "", err
	}
	if err := x.checkClaim(); err != nil {
		return source, "", err
	}
	if dir.HasOnly(next.key) {
		err = x.publish(next)
	} else {
		err = x.change(ctx, dir, secret, next)
	}
	if dir.Unshown {
		recoveryKey = secret.RecoveryKey()
	}
	return next.source, recoveryKey, err
}

// change says at once that the key has changed, because the rest of setup can still fail.
func (x *encrypter) change(ctx context.Context, dir *encryption.Directory, secret encryption.Secret, next keying) error {
	if err := dir.ChangeKey(secret, next.key, func() error { return x.publish(next) }); err != nil {
		return err
	}
	x.e.Message("the data key was changed: from now on, only the new one and the recovery key start this host")
	if err := dir.EraseJournal(); err != nil {
		x.e.Message("warning: until the disk's journal is overwritten, an expert can still open it with the former key (%v)", err)
	}
	x.explain(ctx, next.source)
	return nil
}

// markShown records that the recovery key was printed.
func markShown(dataDir string) error {
	dir, err := encryption.Find(dataDir)
	if err != nil {
		return err
	}
	return dir.MarkShown()
}

// create plans first: a refusal leaves the directory and the settings as they were.
func (x *encrypter) create(ctx context.Context) (source encryption.Source, recoveryKey string, err error) {
	if err := x.checkClaim(); err != nil {
		return source, "", err
	}
	if err := encryption.CheckCreate(x.o.Dir); err != nil {
		if missing := x.conf.checkClaim(x.o.Dir); missing != nil && errors.Is(err, scstore.ErrInvalid) { // This may be the wrong disk.
			err = fmt.Errorf("%w; and it cannot join as a new host: %s", missing, err.Error())
		}
		return source, "", err
	}
	next, err := x.nextKeying(ctx, false) // A credential that is there may still open another disk.
	if err != nil {
		return source, "", err
	}
	secret, err := encryption.Create(x.o.Dir, next.key, func() error { return x.publish(next) })
	if err != nil {
		return source, "", err
	}
	x.explain(ctx, next.source)
	return next.source, secret.RecoveryKey(), nil
}

// checkClaim refuses the mount point of a missing disk, and the disk of another host.
func (x *encrypter) checkClaim() error {
	if missing := x.conf.checkClaim(x.o.Dir); missing != nil && !joinsAnew(x.o, missing) {
		return missing
	}
	return nil
}

// nextKeying returns the key from the command line, else the one from the settings, else that of the credential. It makes a new
// credential if renew is set, or if this machine has none that it can open.
func (x *encrypter) nextKeying(ctx context.Context, renew bool) (k keying, err error) {
	own := credentialOf(x.conf.path)
	k.source = cmp.Or(x.given, x.o.DataKey, own.source())
	if k.source == own.source() {
		if k.key, err = k.source.Read(ctx); err != nil || renew {
			k.key = encryption.Key(rand.Text() + rand.Text())
			k.sealed, err = own.seal(ctx, k.key)
		}
		return k, err
	}
	if k.source.File != "" {
		if k.source.File, err = filepath.Abs(k.source.File); err != nil {
			return k, err
		}
	}
	k.key, err = x.readLasting(ctx, k.source)
	return k, err
}

// open tries the next key, then those that earlier starts have used, and then asks for the recovery key.
func (x *encrypter) open(ctx context.Context, dir *encryption.Directory, next encryption.Key) (s encryption.Secret, err error) {
	if s, err := dir.Open(next); err == nil {
		return s, nil
	}
	for _, source := range slices.Compact([]encryption.Source{x.o.DataKey, credentialOf(x.conf.path).source()}) {
		if !source.IsSet() {
			continue
		}
		if key, err := source.Read(ctx); err == nil {
			if s, err := dir.Open(key); err == nil {
				return s, nil
			}
		}
	}
	key, err := x.askRecoveryKey()
	if err != nil {
		return s, err
	}
	if s, err = dir.Open(key); err != nil {
		err = scstore.Hint(err, "repeat the command, and enter the recovery key that setup has printed, or pass it on standard input; "+
			"nothing was changed")
	}
	return s, err
}

func (x *encrypter) askRecoveryKey() (encryption.Key, error) {
	x.e.Message("no data key that this machine has opens %s, so its recovery key is needed", x.o.Dir)
	if fd, ok := x.e.Terminal(); ok {
		line, err := x.e.Ask(fd, "recovery key: ", true)
		return encryption.Key(line), err
	}
	return io.ReadAll(io.LimitReader(x.e.Stdin, encryption.MaxKeyBytes))
}

// publish makes later starts use a key. A crash between its steps leaves a credential that the settings do not name yet.
func (x *encrypter) publish(k keying) error {
	own := credentialOf(x.conf.path)
	if k.sealed != nil {
		if err := own.store(k.sealed); err != nil {
			return err
		}
	}
	if k.source == x.o.DataKey {
		return nil
	}
	return x.conf.setDataKey(k.source)
}

// explain says what the source of a key does not protect against.
func (x *encrypter) explain(ctx context.Context, source encryption.Source) {
	own := credentialOf(x.conf.path)
	const running = "anyone who controls the running machine can read the data"
	switch {
	case source == own.source() && own.usesTPM(ctx):
		x.e.Message("the data key is a systemd credential that this machine's TPM seals: a disk alone reveals nothing, "+
			"but the whole machine unlocks itself for whoever gets it, and %s", running)
	case source == own.source():
		x.e.Message("the data key is a systemd credential, and this machine has no TPM: a copy of the system disk opens it, and %s",
			running)
		x.warnOfSameDisk(systemdSecret)
	case source.File != "":
		x.e.Message("the data key is in %s: whoever gets that file can open the disk, and %s", source.File, running)
		x.warnOfSameDisk(source.File)
		if info, err := os.Stat(source.File); err == nil && info.Mode().Perm()&0o044 != 0 {
			x.e.Message("warning: other users may read that file; run chmod 600 %s", shell.Quote(source.File))
		}
	default:
		x.e.Message("the data key comes from a command: whoever gets the system disk can run it too, until you revoke this host's access "+
			"to the key, and %s", running)
	}
}

func (x *encrypter) warnOfSameDisk(file string) {
	if encryption.SameDrive(file, x.o.Dir) {
		x.e.Message("warning: %s is on the same disk as the data, and a key on the same disk protects nothing; "+
			"use --data-key-command, or a disk of its own for the data", file)
	} else {
		x.e.Message("a key on the same disk protects nothing, so never give the data disk away together with the one that has the key")
	}
}
