# A queue with workers: anchors, replicas, and workers that report to the broker by name.
x-check:
  path: /cgi-bin/status
  contains: "jobs are being done"
x-app: &app
  image: ${IMAGE:-busybox:1.36}
  restart: on-failure
  stop_grace_period: 5s
services:
  broker:
    <<: *app
    ports:
      - "${PORT:-8080}:80"
    volumes:
      - ./broker:/www:ro
    tmpfs: /state
    command: sh -c "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/cgi-bin/status
      interval: 1s
      timeout: 5s
      retries: 30
  worker:
    <<: *app
    deploy:
      replicas: 2
    depends_on:
      broker:
        condition: service_healthy
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        while true; do
          wget -qO /dev/null "http://broker/cgi-bin/finish?$$(hostname)" && touch /worked
          sleep 1 & wait $$!
        done
    healthcheck:
      test: test -f /worked
      interval: 1s
      retries: 30
