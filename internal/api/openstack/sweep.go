package openstack

import (
	"errors"
	"time"

	"scstore/internal/api/openstack/cloud"
	"scstore/internal/api/openstack/compute"
	"scstore/internal/api/openstack/identity"
	"scstore/internal/api/openstack/image"
	"scstore/internal/api/openstack/network"
	"scstore/internal/api/openstack/volume"
)

const sweepPeriod = 30 * time.Second

func tidy(c *cloud.Call) error {
	return errors.Join(compute.Tidy(c), network.Tidy(c), volume.Reap(c), image.Tidy(c), identity.Tidy(c))
}
