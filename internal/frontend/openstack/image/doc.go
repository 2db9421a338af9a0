// Package image is Glance: images, their properties, and uploads. I1 to I3 are the invariants of package cloud.
package image
