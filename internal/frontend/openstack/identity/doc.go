// Package identity is Keystone: tokens, projects, users, roles and application credentials. They are scstore's
// accounts. I1 to I3 are the invariants of package cloud.
package identity
