"""Other managers of this node: systemd, libvirt, dpkg and rpm."""
