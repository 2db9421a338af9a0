// Package host is the composition root: it opens, connects and closes everything that one host
// runs. The services carry out the API's calls (api.Service): the packages volumes, lifecycle, network,
// health, members, mount, peers and ids. Each declares the interfaces that it needs of the others.
//
// Start with Open in host.go. The files:
//
//	host, options, cluster, events     the order of the start and of the stop
//	services, storage, compute, adapt  the services in their order, and the connections between them
//	listen, secure, owncert, exports   the sockets, and who is admitted there
//
// Every host belongs to a cluster. A single host is the only voter of each group and opens
// no port. Package folder lists the files of a store.
//
// Invariants:
//
//	I1 One process uses a folder: LOCK is held from before anything is read until after
//	   everything is closed.
//	I2 Close first ends the connections of clients, then flushes the volumes, then leaves the
//	   network, then closes the stores. Nothing is used after it is closed.
//	I3 On a nearly full disk, uses that need space stop before those that free it: first guests'
//	   writes and copies, then commands that create, then commands that remove, last the log.
//	I4 A service is opened after those that it calls. The exceptions are attached by name before anything runs, or make the
//	   API's calls as a client would: the placer, the scheduler, drills and scheduled snapshots.
package host
