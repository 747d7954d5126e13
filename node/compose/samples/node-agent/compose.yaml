# An agent on every host, with a port that shows the client's real address.
x-check:
  path: /
  contains: "agent sees the host"
services:
  agent:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    deploy:
      mode: global
    ports:
      - target: 80
        published: "${PORT:-8080}"
        protocol: tcp
        mode: host
    volumes:
      - type: bind
        source: /etc
        target: /host/etc
        read_only: true
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "agent sees $$(test -f /host/etc/passwd && echo the host)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
