package openstack

import (
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"slices"

	"golang.org/x/crypto/ssh"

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
}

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
	body := keypairBody{Name: k.Name, Key: k.Key, Type: since(c, 2, "ssh"), User: user}
	if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(k.Key)); err == nil {
		body.Fingerprint = ssh.FingerprintLegacyMD5(key)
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

// newKey makes a pair as Nova does: RSA, and the private key as PKCS #1.
func newKey() (public, private string, err error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return "", "", err
	}
	half, err := ssh.NewPublicKey(&key.PublicKey)
	if err != nil {
		return "", "", err
	}
	return string(ssh.MarshalAuthorizedKey(half)), string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})), nil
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
	switch {
	case err != nil:
	case cmp.Or(req.Type, "ssh") != "ssh", len(req.Key) > maxKeyBytes:
		err = bad("A key pair has the type ssh, and at most %d bytes.", maxKeyBytes)
	case len(where(c.keypairs.all(), func(k keypair) bool { return k.User == user })) >= MaxKeypairs:
		err = fail(http.StatusForbidden, "Quota exceeded, too many key pairs.")
	case req.Key == "":
		req.Key, private, err = newKey()
	default:
		_, err = typed.SSHKeys(req.Key)
	}
	if err != nil {
		return nil, err
	}
	k := keypair{c.newHead(req.Name), user, req.Key}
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
