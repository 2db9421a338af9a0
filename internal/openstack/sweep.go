package openstack

import (
	"errors"
	"time"

	"scstore/internal/openstack/cloud"
	"scstore/internal/openstack/compute"
	"scstore/internal/openstack/identity"
	"scstore/internal/openstack/image"
	"scstore/internal/openstack/network"
	"scstore/internal/openstack/volume"
)

const sweepPeriod = 30 * time.Second

func tidy(c *cloud.Call) error {
	return errors.Join(compute.Tidy(c), network.Tidy(c), volume.Reap(c), image.Tidy(c), identity.Tidy(c))
}
