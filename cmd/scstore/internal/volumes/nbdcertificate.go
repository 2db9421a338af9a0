package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

func newNBDCertificate(e *cli.Env) *cobra.Command {
	return cli.WithPasswordFlag(&cobra.Command{
		Use:   "certificate USER DIR",
		Short: "issue a TLS client certificate",
		Long: `Write a client certificate, its key and the cluster's CA certificate to a directory, as
client-cert.pem, client-key.pem and ca-cert.pem. QEMU and libnbd can use the directory (see
scstore nbd url --tls), and so can scstore, with --host https://HOST:PORT#DIR.

Anyone who has the directory can act with the user's roles (see scstore user add). The
certificate is valid for a year, unless you revoke it with scstore token rm. The key is
generated locally, and is never sent to the host. Run the command again to get a new
certificate.`,
		Args: cli.ExactArgs("USER", "DIR"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			password, err := e.OwnPassword(cmd)
			if err != nil {
				return err
			}
			cert, key, err := c.CertifyWith(cmd.Context(), args[0], password)
			if err == nil {
				err = writeCertificate(args[1], cert, key)
			}
			if err != nil {
				return err
			}
			e.Message("%s is valid until %s", args[1], cert.ExpiresAt.Local().Format("2006-01-02"))
			return e.Print(cert, nil)
		}),
	})
}

// writeCertificate writes the folder. It refuses one with the certificate of another cluster.
// Errors: ErrExists, ErrInvalid.
func writeCertificate(dir string, cert api.Certificate, key []byte) error {
	err := os.MkdirAll(dir, 0o700)
	old, readErr := os.ReadFile(filepath.Join(dir, api.FileAuthority))
	if err == nil && !errors.Is(readErr, fs.ErrNotExist) {
		err = readErr
	}
	if err == nil && readErr == nil && !api.SameCluster(old, []byte(cert.Authority)) {
		return scstore.Hint(fmt.Errorf("directory %q has a certificate from another certificate authority: %w", dir, scstore.ErrExists),
			"choose another directory")
	}
	for _, file := range []struct {
		name    string
		content []byte
	}{{api.FileAuthority, []byte(cert.Authority)}, {api.FileKey, key}, {api.FileCertificate, []byte(cert.Certificate)}} {
		if err == nil {
			err = cli.ReplaceFile(filepath.Join(dir, file.name), file.content)
		}
	}
	if err != nil {
		return fmt.Errorf("write the certificate: %v: %w", err, scstore.ErrInvalid)
	}
	return nil
}
