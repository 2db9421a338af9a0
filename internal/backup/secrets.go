package backup

import (
	"fmt"

	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// Secrets names the keys and credentials of all targets, which every host stores.
func (p *Parts) Secrets() (list []api.Secret) {
	records, _ := entry[[]targetRecord](p.Follower.state, targetsKey)
	for _, t := range records {
		list = append(list, api.Secret{
			Kind: api.SecretBackupKey, Name: t.Name, What: "the key of the backups in target " + t.Name,
			Remedy: "add a target with a new key (scstore backup target add), and move the policies to it; the old backups still restore",
		})
		if t.SecretKey == "" {
			continue
		}
		list = append(list, api.Secret{
			Kind: api.SecretCredentials, Name: t.Name, What: "the credentials of backup target " + t.Name,
			Remedy: fmt.Sprintf("run scstore backup target set %s --credentials-file FILE with new ones, and revoke the old ones",
				shell.Operand(t.Name)),
		})
	}
	return list
}
