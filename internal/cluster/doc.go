// Package cluster is this host's membership in a cluster: its identity, the other members,
// and their common log. It owns the file cluster.json and its copy, the keys, the network
// between hosts and the replicas of all groups, and manages the groups' members by the
// rules below. Of volumes it knows only how many each disk owns.
//
// Groups: the namespace (meta.GroupNamespace) and VolumeGroups volume groups. Every host
// has a replica of each. It joins without a vote, and reports itself as active once it has
// caught up. The namespace's leader records which hosts should vote (chooseVoters), and each
// group's leader follows that record (steward). A host loses its vote by leaving the group and
// rejoining it under a new replica id.
//
// A new cluster is created in this order: cluster.json, keys, groups of one voter each,
// then the commands that describe it in the replicated state. When a host joins, the
// cluster checks and uses up its token, and adds the host and its replica ids to the
// namespace. The host stores the reply in cluster.json before its keys. An interrupted
// start continues where it stopped; it needs the same token if there are no keys yet.
//
// Invariants:
//
//	I1 cluster.json is durable before the host acts on it: the number of a start before its
//	   registration, replica ids before the keys, and the end of a voter's time alone in a
//	   group before it lets another host vote.
//	I2 A log is created once. Groups are created or joined until cluster.json says that this
//	   host is a member, and afterwards only under a new replica id.
//	I3 Replica ids come from the namespace.
//	I4 A host that was removed, or that runs an earlier start of its disk, is refused. What
//	   this host knows about others never gets older, not even after a restart.
//	I5 A command that must not be applied twice is applied at most once for each call of
//	   Propose. An error other than ErrIndeterminate means that it was not applied.
//	I6 A host ends if most voters of a group contradict its history (past.go).
//	I7 A joining host gets a certificate only for an unused token of this cluster. It gets
//	   one again only for the key of its first request.
//
// Lock order: Cluster.refreshing, then placeFile.mu or Cluster.mu; session.mu and sessions.mu are leaves.
// Only placeFile.mu is held during file I/O. None of them is held while waiting for the log
// or the network.
//
// Concurrency: Start starts one goroutine that follows the members, one for this host's own
// membership, one for its replicas, one for leaders and deadlines, one that compares histories, and one for the
// members of each group. Close waits for them.
package cluster
