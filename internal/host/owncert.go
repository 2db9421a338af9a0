package host

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
)

// maxPEMBytes bounds the files of a certificate and its key.
const maxPEMBytes = 1 << 20

// ownCertificate is a certificate in files, which people and programs replace at any time. Safe
// for concurrent use.
type ownCertificate struct {
	cert, key string // paths
	log       *slog.Logger

	mu         sync.Mutex // guards what follows; held while the files are read
	texts      [2][]byte  // content of the files, as read last
	good       *tls.Certificate
	complained string
}

// get returns the certificate for a handshake. It reads the files each time, which takes less
// time than the handshake and notices every kind of replacement. As long as they are missing
// or do not belong together, because one was replaced before the other, the last good
// certificate stays in force. Errors: ErrInvalid if there was none.
func (c *ownCertificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cert, certErr := disk.ReadPath(c.cert, maxPEMBytes)
	key, keyErr := disk.ReadPath(c.key, maxPEMBytes)
	err := errors.Join(certErr, keyErr)
	if err == nil && c.good != nil && bytes.Equal(cert, c.texts[0]) && bytes.Equal(key, c.texts[1]) {
		return c.good, nil
	}
	var pair tls.Certificate
	if err == nil {
		c.texts = [2][]byte{cert, key}
		pair, err = tls.X509KeyPair(cert, key)
	}
	if err == nil {
		c.good, c.complained = &pair, ""
		c.log.Info("certificate read", "path", c.cert, "until", pair.Leaf.NotAfter)
		return c.good, nil
	}
	if c.good == nil {
		return nil, scstore.Hint(fmt.Errorf("read the certificate %q and its key %q: %v: %w", c.cert, c.key, err, scstore.ErrInvalid),
			"set %s to the PEM files of a certificate and its key", shell.Host().Settings("--tls-cert and --tls-key"))
	}
	if err.Error() != c.complained {
		c.complained = err.Error()
		c.log.Warn("keeping the last certificate", "path", c.cert, "until", c.good.Leaf.NotAfter, "err", err)
	}
	return c.good, nil
}
