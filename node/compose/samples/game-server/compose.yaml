# A game server with a console, an init process, a UDP port, and a world that is copied to the host once.
x-check:
  path: /
  contains: "world island, console on, init on"
services:
  game:
    build:
      dockerfile_inline: |
        FROM ${IMAGE:-busybox:1.36}
        ENV EULA=accepted
    restart: unless-stopped
    init: true
    stdin_open: true
    tty: true
    ports:
      - "${PORT:-8080}:80"
      - target: 19132
        published: "${PORT_2:-19132}"
        protocol: udp
        mode: host
    volumes:
      - type: bind
        source: ./world
        target: /world
        x-longshore:
          data: true
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        test -t 0 && console=on
        test $$$$ != 1 && init=on
        test "$$EULA" = accepted && touch /world/lock && world=$$(cat /world/level.txt)
        echo "world $$world, console $$console, init $$init" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
