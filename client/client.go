// Package client calls the API of a scstore host. Any host of a cluster takes any call.
//
// The client has a method for each endpoint, which docs/api.md and the host's /v1/openapi.json describe. Its errors wrap
// the sentinels of package scstore, so errors.Is(err, scstore.ErrNotFound) works as it does in the host. A method that
// takes long returns when its job has ended, and cancels the job if the context ends first.
//
// Later releases add methods and fields. They remove and rename none.
package client

import "scstore/internal/api"

// Client is a connection to one host. Safe for concurrent use. Close it when it is no longer needed.
type Client = api.Client

// New returns a client, which connects on first use. The address is that of a local socket, unix:/var/lib/scstore/api.sock,
// or https://HOST:PORT#FINGERPRINT as scstore status shows it. With TLS the client needs the token of an account.
// Errors: scstore.ErrInvalid.
func New(address, token string) (*Client, error) {
	addr, err := api.ParseAddr(address)
	if err != nil {
		return nil, err
	}
	c := api.NewClient(addr)
	c.Token = token
	return c, nil
}

// Kind says what a name stands for.
type Kind = api.Kind

// The kinds that methods take.
const (
	KindVolume = api.KindVolume
	KindImage  = api.KindImage
	KindTrash  = api.KindTrash
)

// RemoveOptions are the options of a removal or a rollback.
type RemoveOptions = api.RemoveOptions

// EventFilter selects events of the audit log.
type EventFilter = api.EventFilter

// StreamWriter takes the content of an image that is imported.
type StreamWriter = api.StreamWriter

// Frame is a part of the content of a volume that is exported.
type Frame = api.Frame
