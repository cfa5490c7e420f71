"""The file of a service that has a disk and an address."""

SERVICE = """\
[DEFAULT]
nodes = n1 n2

[ip#1]
ipname = 10.99.99.1
ipdev = eth1
netmask = 24

[fs#1]
type = ext4
dev@n1 = {n1}
dev@n2 = {n2}
mnt = /srv/data

[hb#0]
type = openha
"""
