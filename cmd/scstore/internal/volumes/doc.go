// Package volumes has the commands for volumes and images: their life, their space, their moves and the trash. It also has
// those that give access to them through NBD, libvirt and a mount.
package volumes
