# `compose config` fills these labels in, and so tells how it reads its environment files. Nothing starts this file.
version: "2.1"
services:
  variables:
    image: none
    labels:
      files: "<${COMPOSE_FILE:-}>"
      separator: "<${COMPOSE_PATH_SEPARATOR:-}>"
      profiles: "<${COMPOSE_PROFILES:-}>"
      project: "<${COMPOSE_PROJECT_NAME:-}>"
      host: "<${DOCKER_HOST:-}>"
