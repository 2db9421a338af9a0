package openstack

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
	"scstore/internal/typed"
)

// Limits of key pairs.
const (
	MaxKeypairs = 100 // of a user
	maxKeyBytes = 8 << 10
)

// keypair is the record of a user's public key. Its id follows from the user and its name.
type keypair struct {
	head
	User, Key string
	X509      bool `json:",omitempty"` // Key is a certificate, for WinRM
}

func keyType(x509 bool) string { return map[bool]string{true: "x509", false: "ssh"}[x509] }

func keypairRoutes(r router) {
	r.get("/os-keypairs", listKeypairs)
	r.get("/os-keypairs/{id}", showKeypair)
	r.member("POST /os-keypairs", http.StatusOK, createKeypair)
	r.member("DELETE /os-keypairs/{id}", http.StatusAccepted, deleteKeypair)
}

// keyOwner returns the user whose keys a request is about. Only an admin may name another one.
func (c *call) keyOwner(named string) (string, error) {
	own := c.userID(c.user)
	if named = cmp.Or(named, c.query.Get("user_id"), own); named != own && !c.isAdmin() {
		return "", fail(http.StatusForbidden, "Only an admin may use the key pairs of others.")
	}
	return named, nil
}

func getKeypair(c *call, name string) (keypair, error) {
	user, err := c.keyOwner("")
	k, found := c.keypairs.lookup(derivedID(user, name))
	if !found {
		err = cmp.Or(err, missing("Keypair", name))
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

func (c *call) describeKeypair(k keypair, user string) keypairBody {
	body := keypairBody{Name: k.Name, Key: k.Key, Type: since(c, 2, keyType(k.X509)), User: user}
	if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(k.Key)); err == nil {
		body.Fingerprint = ssh.FingerprintLegacyMD5(key)
	} else if block, _ := pem.Decode([]byte(k.Key)); block != nil {
		body.Fingerprint = strings.ReplaceAll(fmt.Sprintf("% x", sha1.Sum(block.Bytes)), " ", ":")
	}
	return body
}

func listKeypairs(c *call) (any, error) {
	user, err := c.keyOwner("")
	list := where(c.keypairs.all(), func(k keypair) bool { return k.User == user })
	slices.SortFunc(list, func(a, b keypair) int { return cmp.Compare(a.Name, b.Name) })
	if err == nil {
		err = c.only(append(paging, "user_id")...)
	}
	list, next, uncut := page(c, list, func(k keypair) string { return k.Name })
	return c.listed("keypairs", convert(list, func(k keypair) object { return object{"keypair": c.describeKeypair(k, "")} }), next), cmp.Or(err, uncut)
}

func showKeypair(c *call) (any, error) {
	k, err := getKeypair(c, c.id())
	return object{"keypair": struct {
		keypairBody
		ID        int64   `json:"id"`
		CreatedAt string  `json:"created_at"`
		UpdatedAt *string `json:"updated_at"`
		DeletedAt *string `json:"deleted_at"`
		Deleted   bool    `json:"deleted"`
	}{keypairBody: c.describeKeypair(k, k.User), ID: numberOf(k.ID), CreatedAt: micro(k.Created)}}, err
}

// newKey makes a pair as Nova does: RSA, and the private key as PKCS #1. With a subject, the public half is a certificate.
func newKey(subject string) (public, private string, err error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return "", "", err
	}
	private = string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
	if subject != "" {
		wanted := &x509.Certificate{Subject: pkix.Name{CommonName: subject}, NotBefore: now(), NotAfter: now().AddDate(10, 0, 0), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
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
	return bad("Keypair data is invalid: it is no certificate in PEM.")
}

func createKeypair(c *call) (any, error) {
	var req struct {
		Name string `json:"name"`
		Key  string `json:"public_key"`
		Type string `json:"type"`
		User string `json:"user_id"`
	}
	unread := c.read("keypair", &req)
	user, err := c.keyOwner(req.User)
	private := ""
	err = cmp.Or(unread, err)
	if err == nil {
		err = checkText("name", req.Name, true)
	}
	certificate := req.Type == keyType(true)
	if err == nil && certificate {
		err = c.upgraded(meta.LevelScopes)
	}
	switch {
	case err != nil:
	case cmp.Or(req.Type, "ssh") != keyType(certificate), len(req.Key) > maxKeyBytes:
		err = bad("A key pair has the type ssh or x509, and at most %d bytes.", maxKeyBytes)
	case len(where(c.keypairs.all(), func(k keypair) bool { return k.User == user })) >= MaxKeypairs:
		err = fail(http.StatusForbidden, "Quota exceeded, too many key pairs.")
	case req.Key == "":
		req.Key, private, err = newKey(map[bool]string{true: user}[certificate])
	case certificate:
		err = checkCertificate(req.Key)
	default:
		_, err = typed.SSHKeys(req.Key)
	}
	if err != nil {
		return nil, err
	}
	k := keypair{c.newHead(req.Name), user, req.Key, certificate}
	if k.ID, k.Project = derivedID(user, req.Name), ""; c.minor >= 2 {
		c.status = http.StatusCreated
	}
	if _, exists := c.keypairs.lookup(k.ID); exists {
		return nil, conflict("Key pair %q already exists.", k.Name)
	}
	body := c.describeKeypair(k, user)
	body.Private = private
	return object{"keypair": body}, c.keypairs.add(c, k)
}

func deleteKeypair(c *call) (any, error) {
	k, err := getKeypair(c, c.id())
	if err != nil {
		return nil, err
	} else if c.minor >= 2 {
		c.status = http.StatusNoContent
	}
	return nil, c.keypairs.remove(c, k.ID)
}
