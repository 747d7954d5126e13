# An application that starts after a job has prepared its volume.
x-check:
  path: /
  contains: "schema 42"
services:
  migrate:
    image: ${IMAGE:-busybox:1.36}
    restart: "no"
    volumes:
      - schema:/schema
    entrypoint: ["sh", "-c"]
    command: ["sleep 1; echo 'schema 42' > /schema/version"]
  app:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    ports:
      - "${PORT:-8080}:80"
    volumes:
      - type: volume
        source: schema
        target: /schema
        read_only: true
    depends_on:
      migrate:
        condition: service_completed_successfully
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "$$(cat /schema/version)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
volumes:
  schema:
    labels:
      org.example.backup: daily
