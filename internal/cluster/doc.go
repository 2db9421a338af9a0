// Package cluster is this host's membership in a cluster: its identity, the other members,
// and their common log. It owns the file cluster.json and its copy, the keys, the network
// between hosts and the replicas of all groups. Of volumes it knows only how many each host owns.
//
// Cluster opens, joins, starts and closes, and admits and removes other hosts. The rest is done by
// its parts. Each is a package with its own state, and none imports this one:
//
//	clusterfile   cluster.json and its copy
//	listing       what the log says about a host's key and encryption
//	view          what this host knows about the members, and which hosts it accepts
//	reach         which hosts it reaches, and at which addresses
//	callers       how many commands each site has proposed lately
//	leaders       which host leads a group, which one should, and whether a majority is lost
//	logclient     proposals with sessions and retries, and reads
//	leases        the end of expired leases
//	levels        the rules of later releases
//	voters        which hosts vote, and the members of the groups
//	divergence    the comparison of histories between hosts
//	trust         the keys of hosts that this one has missed, and the authority
//	registration  the cluster's record of this host
//
// Groups (package groups): the namespace (meta.GroupNamespace) and VolumeGroups volume groups.
// Every host has a replica of each. It joins without a vote, and reports itself as active once it
// has caught up. The namespace's leader records which hosts should vote, and each group's leader
// follows that record. A host loses its vote by leaving the group and rejoining it under a new
// replica id.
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
//	I4 A host that was removed, that runs an earlier start of its disk, or whose key is not listed, is refused.
//	   What this host knows about others never gets older, not even after a restart (view).
//	I5 A command that must not be applied twice is applied at most once for each call of
//	   Propose. An error other than ErrIndeterminate means that it was not applied (logclient).
//	I6 A host ends if most voters of a group contradict its history (divergence).
//	I7 A joining host gets a certificate only for an unused token of this cluster. It gets
//	   one again only for the key of its first request.
//
// Lock order: view.Tracker.refreshing comes first. After it comes either Cluster.mu or one other
// mutex of a part, never two of them. Only clusterfile.File.mu is held during file I/O. None of
// them is held while waiting for a majority or for another host.
//
// Concurrency: Start starts one goroutine for each regular task (tasks.go), and one for the
// members of each group. Close waits for them. A part joins its goroutines before its call returns.
package cluster
