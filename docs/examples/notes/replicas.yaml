# longshore up -f compose.yaml -f replicas.yaml
services:
  web:
    container_name: !reset null
    deploy: {replicas: 3}

  worker:
    deploy: {replicas: 3}

  # No container: the fleet keeps the sessions and locks on a majority of its hosts.
  redis:
    x-longshore: {cache: true}
