package api

// Encryption says what keeps a host's data directory secret once the host is off.
type Encryption string

// The kinds of encryption.
const (
	EncryptionUnknown Encryption = "unknown" // the host is joining, or runs an earlier release
	EncryptionNone    Encryption = "none"
	EncryptionFscrypt Encryption = "fscrypt" // the file system encrypts the directory
	EncryptionDevice  Encryption = "device"  // dm-crypt encrypts the devices below the file system
)

// SecretKind is a kind of secret that hosts store.
type SecretKind string

// The kinds of secrets.
const (
	SecretAuthority   SecretKind = "authority"
	SecretBackupKey   SecretKind = "backup_key"
	SecretCredentials SecretKind = "target_credentials"
	SecretDNSKey      SecretKind = "dns_key"
	SecretPasswords   SecretKind = "password_hashes"
)

// Secret names something that a host's disk has, and that stays valid after the host is removed.
type Secret struct {
	Kind   SecretKind `json:"kind"`
	Name   string     `json:"name,omitempty"` // of the backup target, or the DNS name
	What   string     `json:"what"`           // for people
	Remedy string     `json:"remedy"`         // how to replace it
}

// ReplaceAuthority is a request to replace the cluster's certificate authority.
type ReplaceAuthority struct {
	DryRun bool `json:"dry_run,omitempty"`
}

// AuthorityReplacement is the result of that, or its plan.
type AuthorityReplacement struct {
	DryRun      bool   `json:"dry_run"`
	Fingerprint string `json:"fingerprint,omitempty"` // of the new authority; a dry run has one only if Resumed
	Resumed     bool   `json:"resumed"`               // an earlier command had begun this replacement
	// Certificates are the accounts that had a client's certificate when the command began. One of the former authority opens no new
	// connection.
	Certificates []string `json:"certificates"`
}
