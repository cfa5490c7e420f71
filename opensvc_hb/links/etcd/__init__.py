"""Links through slots in etcd."""
