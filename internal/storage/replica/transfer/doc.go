// Package transfer moves the data of volumes between hosts. A host's one Fetcher gets missing blocks from a Source,
// and queues all work in the background by priority. Jump and Manifests get whole positions and their maps. The package
// also lists changed blocks for hosts that request them, packs pushes, and predicts which blocks will be read next.
//
// It verifies fetched blocks and stores them in the caller's table. Package core decides which positions a host has.
package transfer
