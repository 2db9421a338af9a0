package serve

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
	"scstore/internal/storage/encryption"
)

const (
	credentialSuffix = ".cred"
	credentialName   = "--name=scstore-data-key"
	// systemdSecret seals credentials on a machine without a TPM.
	systemdSecret = "/var/lib/systemd/credential.secret"
)

// credential is the path of an encrypted systemd credential with a data key. It is read by a data-key-command like any other, so
// a host that is started by hand gets its key just as the service does.
type credential string

// credentialOf returns the credential that belongs to a settings file.
func credentialOf(config string) credential {
	if abs, err := filepath.Abs(config); err == nil {
		config = abs
	}
	return credential(config + credentialSuffix)
}

func (c credential) source() encryption.Source {
	return encryption.Source{Command: "systemd-creds decrypt " + credentialName + " " + shell.Quote(string(c)) + " -"}
}

// seal returns the content of a credential with a key, after checking that this machine can open it. Errors: ErrInvalid.
func (credential) seal(ctx context.Context, key encryption.Key) ([]byte, error) {
	sealed, err := systemdCreds(ctx, "encrypt", key)
	if err == nil {
		_, err = systemdCreds(ctx, "decrypt", sealed)
	}
	if err != nil {
		return nil, scstore.Hint(fmt.Errorf("create a systemd credential for the data key: %v: %w", err, scstore.ErrInvalid),
			"this needs root and systemd 250 or later; or give --data-key-file or --data-key-command")
	}
	return sealed, nil
}

func systemdCreds(ctx context.Context, verb string, input []byte) ([]byte, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "systemd-creds", verb, credentialName, "-", "-")
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, cli.OneLine(said.String()))
	}
	return out, nil
}

// store replaces the credential, durably.
func (c credential) store(sealed []byte) error {
	if err := disk.ReplacePath(string(c), sealed); err != nil {
		return fmt.Errorf("store the credential with the data key: %w", err)
	}
	return nil
}

// usesTPM reports whether systemd seals new credentials with a TPM, which it never does in a container.
func (credential) usesTPM(ctx context.Context) bool {
	succeeds := func(argv ...string) bool { return exec.CommandContext(ctx, argv[0], argv[1:]...).Run() == nil }
	return succeeds("systemd-creds", "has-tpm2") && !succeeds("systemd-detect-virt", "--container")
}
