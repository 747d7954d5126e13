# A reverse proxy with labels, in front of an application that is reached by an alias.
x-check:
  path: /cgi-bin/route
  contains: "proxied: whoami"
services:
  proxy:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    ports:
      - "${PORT:-8080}:80"
    networks: [edge]
    volumes:
      - ./proxy:/www:ro
    depends_on: [whoami]
    command: sh -c "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/cgi-bin/route
      interval: 1s
      timeout: 5s
      retries: 30
  whoami:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    expose: [80]
    labels:
      - traefik.enable=true
      - traefik.http.routers.a.rule=Host(`${DOMAIN:-example.org}`)
      - traefik.http.routers.a.tls.domains[0].main=${DOMAIN:-example.org}
      - traefik.http.middlewares.a.basicauth.users=admin:$$apr1$$salt$$hash
    networks:
      edge:
        aliases: [app.internal]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "whoami" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
  # With `--profile tunnel`, on hosts that have the network.
  tunnel:
    image: ${IMAGE:-busybox:1.36}
    profiles: [tunnel]
    networks: [edge, outside]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "tunnel" > /www/index.html
        httpd -f -p 80 -h /www & wait
networks:
  edge:
  outside:
    external: true
