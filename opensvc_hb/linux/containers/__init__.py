"""Container engines: docker, podman and compose."""
