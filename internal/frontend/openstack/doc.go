// Package openstack answers the clients of OpenStack at one address. It translates their requests into calls of the
// same service that scstore's own API uses.
//
// Each API has a package: identity (Keystone), image (Glance), network (Neutron), volume (Cinder) and compute (Nova).
// One imports only those before it, and package cloud, which has what they share and their invariants. This package
// joins them into an HTTP server, and repairs in the background what their jobs have left undone.
//
// Sources: the API references at docs.openstack.org/api-ref; compute 2.1 to 2.67, block storage 3.0 to 3.60.
package openstack
