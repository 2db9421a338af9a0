// Package uplink connects the tenants' networks with the outside at one host. An uplink is a device of package
// overlay: it takes the packets of guests, and sends them on under an address of the host. Package filter has
// decided about them before.
//
// Kernel lets nftables translate the addresses. User needs no rights: it ends each connection in a TCP/IP stack
// of this process, and opens a socket for it. Service answers the guests' questions for names and for the time.
package uplink
