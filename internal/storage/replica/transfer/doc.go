// Package transfer fetches blocks and manifests of volumes from other hosts, and lists changed
// blocks for hosts that request them. It also predicts which blocks will be read next.
//
// It verifies fetched blocks and stores them in the caller's table. Package replica decides which
// hosts to ask, and for which position.
package transfer
