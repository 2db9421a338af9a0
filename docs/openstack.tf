# A site of two servers in two zones. Each disk has a copy in the other zone. See openstack.md.
terraform {
  required_providers {
    openstack = { source = "terraform-provider-openstack/openstack" }
  }
}

variable "image" { default = "debian" }
variable "flavor" { default = "two-zones" }
variable "data_gib" { default = 10 }
variable "ports" {
  type    = set(string)
  default = ["22", "443"]
}

locals { zones = ["ams", "fra"] }

data "openstack_networking_network_v2" "public" { external = true }

resource "openstack_networking_network_v2" "site" { name = "site" }

resource "openstack_networking_subnet_v2" "site" {
  network_id = openstack_networking_network_v2.site.id
  cidr       = "10.30.0.0/24"
}

resource "openstack_networking_router_v2" "out" {
  name                = "out"
  external_network_id = data.openstack_networking_network_v2.public.id
}

resource "openstack_networking_router_interface_v2" "out" {
  router_id = openstack_networking_router_v2.out.id
  subnet_id = openstack_networking_subnet_v2.site.id
}

resource "openstack_networking_secgroup_v2" "web" { name = "web" }

resource "openstack_networking_secgroup_rule_v2" "web" {
  for_each          = var.ports
  security_group_id = openstack_networking_secgroup_v2.web.id
  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "tcp"
  port_range_min    = each.key
  port_range_max    = each.key
}

resource "openstack_compute_keypair_v2" "site" { name = "site" }

resource "openstack_networking_port_v2" "web" {
  count              = 2
  network_id         = openstack_networking_network_v2.site.id
  security_group_ids = [openstack_networking_secgroup_v2.web.id]
  fixed_ip { subnet_id = openstack_networking_subnet_v2.site.id }
}

resource "openstack_compute_instance_v2" "web" {
  count             = 2
  name              = "web${count.index + 1}"
  image_name        = var.image
  flavor_name       = var.flavor
  key_pair          = openstack_compute_keypair_v2.site.name
  availability_zone = local.zones[count.index]
  network { port = openstack_networking_port_v2.web[count.index].id }
  lifecycle { ignore_changes = [availability_zone] } # a server that has moved must not be built again
}

resource "openstack_blockstorage_volume_v3" "data" {
  name                 = "data"
  size                 = var.data_gib
  volume_type          = "two-zones"
  enable_online_resize = true
}

resource "openstack_compute_volume_attach_v2" "data" {
  instance_id = openstack_compute_instance_v2.web[0].id
  volume_id   = openstack_blockstorage_volume_v3.data.id
}

resource "openstack_networking_floatingip_v2" "web" {
  count       = 2
  pool        = data.openstack_networking_network_v2.public.name
  value_specs = { availability_zone = local.zones[count.index] } # an address works only while its own zone does
  port_id     = openstack_networking_port_v2.web[count.index].id
  depends_on  = [openstack_networking_router_interface_v2.out]
}

output "addresses" { value = openstack_networking_floatingip_v2.web[*].address }
