package openstack

import (
	"errors"
	"time"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/compute"
	"scstore/internal/frontend/openstack/identity"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/volume"
)

const sweepPeriod = 30 * time.Second

func tidy(c *cloud.Call) error {
	return errors.Join(compute.Tidy(c), network.Tidy(c), volume.Reap(c), image.Tidy(c), identity.Tidy(c))
}
