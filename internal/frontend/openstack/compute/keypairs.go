package compute

import (
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"scstore/consensus/meta"
	"scstore/internal/base/userinput"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Limits of key pairs.
const (
	MaxKeypairs = 100 // of a user
	maxKeyBytes = 8 << 10
)

// keypair is the record of a user's public key. Its id follows from the user and its name.
type keypair struct {
	cloud.Head
	User, Key string
	X509      bool `json:",omitempty"` // Key is a certificate, for WinRM
}

// keypairTable has the records.
var keypairTable = &cloud.Table[keypair]{Kind: "Keypair"}

func keyType(x509 bool) string { return map[bool]string{true: "x509", false: "ssh"}[x509] }

func keypairRoutes(r cloud.Router) {
	r.Get("/os-keypairs", listKeypairs)
	r.Get("/os-keypairs/{id}", showKeypair)
	r.Member("POST /os-keypairs", http.StatusOK, createKeypair)
	r.Member("DELETE /os-keypairs/{id}", http.StatusAccepted, deleteKeypair)
}

// keyOwner returns the user whose keys a request is about. Only an admin may name another one.
func keyOwner(c *cloud.Call, named string) (string, error) {
	own := c.UserID(c.User)
	if named = cmp.Or(named, c.Query.Get("user_id"), own); named != own && !c.IsAdmin() {
		return "", cloud.Fail(http.StatusForbidden, "Only an admin may use the key pairs of others.")
	}
	return named, nil
}

func getKeypair(c *cloud.Call, name string) (keypair, error) {
	user, err := keyOwner(c, "")
	k, found := keypairTable.Lookup(c, cloud.DerivedID(user, name))
	if !found {
		err = cmp.Or(err, cloud.Missing("Keypair", name))
	}
	return k, err
}

type keypairBody struct {
	Name        string  `json:"name"`
	Key         string  `json:"public_key"`
	Fingerprint string  `json:"fingerprint"`
	Type        *string `json:"type,omitempty"`
	User        string  `json:"user_id,omitempty"`
	Private     string  `json:"private_key,omitempty"`
}

func describeKeypair(c *cloud.Call, k keypair, user string) keypairBody {
	body := keypairBody{Name: k.Name, Key: k.Key, Type: cloud.Since(c, 2, keyType(k.X509)), User: user}
	if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(k.Key)); err == nil {
		body.Fingerprint = ssh.FingerprintLegacyMD5(key)
	} else if block, _ := pem.Decode([]byte(k.Key)); block != nil {
		body.Fingerprint = strings.ReplaceAll(fmt.Sprintf("% x", sha1.Sum(block.Bytes)), " ", ":")
	}
	return body
}

func listKeypairs(c *cloud.Call) (any, error) {
	user, err := keyOwner(c, "")
	list := seq.Where(keypairTable.All(c), func(k keypair) bool { return k.User == user })
	slices.SortFunc(list, func(a, b keypair) int { return cmp.Compare(a.Name, b.Name) })
	if err == nil {
		err = c.Only(append(cloud.Paging, "user_id")...)
	}
	list, next, uncut := cloud.Page(c, list, func(k keypair) string { return k.Name })
	return c.Listed("keypairs", seq.Map(list, func(k keypair) cloud.Object { return cloud.Object{"keypair": describeKeypair(c, k, "")} }), next), cmp.Or(err, uncut)
}

func showKeypair(c *cloud.Call) (any, error) {
	k, err := getKeypair(c, c.ID())
	return cloud.Object{"keypair": struct {
		keypairBody
		ID        int64   `json:"id"`
		CreatedAt string  `json:"created_at"`
		UpdatedAt *string `json:"updated_at"`
		DeletedAt *string `json:"deleted_at"`
		Deleted   bool    `json:"deleted"`
	}{keypairBody: describeKeypair(c, k, k.User), ID: cloud.NumberOf(k.ID), CreatedAt: cloud.Micro(k.Created)}}, err
}

// newKey makes a pair as Nova does: RSA, and the private key as PKCS #1. With a subject, the public half is a certificate.
func newKey(subject string) (public, private string, err error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return "", "", err
	}
	private = string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
	if subject != "" {
		wanted := &x509.Certificate{Subject: pkix.Name{CommonName: subject}, NotBefore: cloud.Now(), NotAfter: cloud.Now().AddDate(10, 0, 0), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
		der, err := x509.CreateCertificate(rand.Reader, wanted, wanted, &key.PublicKey, key)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), private, err
	}
	half, err := ssh.NewPublicKey(&key.PublicKey)
	if err != nil {
		return "", "", err
	}
	return string(ssh.MarshalAuthorizedKey(half)), private, nil
}

func checkCertificate(text string) error {
	if block, _ := pem.Decode([]byte(text)); block != nil {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			return nil
		}
	}
	return cloud.Bad("Keypair data is invalid: it is not a PEM certificate.")
}

func createKeypair(c *cloud.Call) (any, error) {
	var req struct {
		Name string `json:"name"`
		Key  string `json:"public_key"`
		Type string `json:"type"`
		User string `json:"user_id"`
	}
	unread := c.Read("keypair", &req)
	user, err := keyOwner(c, req.User)
	private := ""
	err = cmp.Or(unread, err)
	if err == nil {
		err = cloud.CheckText("name", req.Name, true)
	}
	certificate := req.Type == keyType(true)
	if err == nil && certificate {
		err = c.Upgraded(meta.LevelScopes)
	}
	switch {
	case err != nil:
	case cmp.Or(req.Type, "ssh") != keyType(certificate), len(req.Key) > maxKeyBytes:
		err = cloud.Bad("A key pair has the type ssh or x509, and at most %d bytes.", maxKeyBytes)
	case len(seq.Where(keypairTable.All(c), func(k keypair) bool { return k.User == user })) >= MaxKeypairs:
		err = cloud.Fail(http.StatusForbidden, "Quota exceeded, too many key pairs.")
	case req.Key == "":
		req.Key, private, err = newKey(map[bool]string{true: user}[certificate])
	case certificate:
		err = checkCertificate(req.Key)
	default:
		_, err = userinput.SSHKeys(req.Key)
	}
	if err != nil {
		return nil, err
	}
	k := keypair{c.NewHead(req.Name), user, req.Key, certificate}
	if k.ID, k.Project = cloud.DerivedID(user, req.Name), ""; c.Minor >= 2 {
		c.Status = http.StatusCreated
	}
	if _, exists := keypairTable.Lookup(c, k.ID); exists {
		return nil, cloud.Conflict("Key pair %q already exists.", k.Name)
	}
	body := describeKeypair(c, k, user)
	body.Private = private
	return cloud.Object{"keypair": body}, keypairTable.Add(c, k)
}

func deleteKeypair(c *cloud.Call) (any, error) {
	k, err := getKeypair(c, c.ID())
	if err != nil {
		return nil, err
	} else if c.Minor >= 2 {
		c.Status = http.StatusNoContent
	}
	return nil, keypairTable.Remove(c, k.ID)
}
