# The project of lines.txt.
x-service: &service
  deploy: {update_config: {monitor: 1s}}
  volumes: ["data:/data"]

services:
  web:
    <<: *service
    build: web
    command: [sh, -c, 'trap "exit 0" TERM; trap "echo reloaded >> /data/rows" HUP; httpd -h /www; echo "web is up"; echo "web warns" >&2; while :; do sleep 1 & wait; done']
    environment: {MODE: "${MODE:-dev}"}
    ports: ["${PORT}:80"]
    depends_on: {db: {condition: service_healthy}}
    restart: unless-stopped
  db:
    <<: *service
    image: judged
    command: [sh, -c, 'trap "exit 0" TERM; echo one; echo two; echo "db is up"; while :; do sleep 1 & wait; done']
    healthcheck: {test: [CMD, "true"], interval: 2s}
  worker:
    <<: *service
    image: judged
    # It ignores SIGTERM.
    command: [sh, -c, 'echo "worker is up"; exec sleep 1000']
    stop_grace_period: 1s
    volumes: []
  tool:
    <<: *service
    image: judged
    entrypoint: [echo, tool]
    profiles: [tools]
  debug:
    <<: *service
    image: judged
    stop_signal: SIGKILL
    volumes: []
    profiles: [debug]

volumes:
  data:
