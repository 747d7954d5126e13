# A monitoring stack: a dashboard asks a collector, which scrapes the target in its configuration file.
x-check:
  path: /cgi-bin/panel
  contains: "exporter:9100 up 1"
x-logging: &logging
  driver: json-file
  options:
    max-size: 1m
    max-file: "2"
services:
  dashboard:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    logging: *logging
    volumes:
      - ./dashboard:/www:ro
    depends_on: [collector]
    command: sh -c "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/cgi-bin/panel"]
      interval: 1s
      timeout: 5s
      retries: 30
  collector:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT_2:-9090}:9090"
    logging: *logging
    volumes:
      - ./targets.txt:/etc/collector/targets.txt:ro
      - metrics:/metrics
    depends_on:
      exporter:
        condition: service_healthy
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        target=$$(cat /etc/collector/targets.txt)
        echo "$$target $$(wget -qO- "http://$$target/metrics")" > /metrics/latest
        httpd -f -p 9090 -h /metrics & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:9090/latest"]
      interval: 1s
      timeout: 5s
      retries: 30
  exporter:
    image: ${IMAGE:-busybox:1.36}
    expose: [9100]
    logging: *logging
    volumes:
      - /proc:/host/proc:ro
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        test -f /host/proc/uptime && echo "up 1" > /www/metrics
        httpd -f -p 9100 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:9100/metrics"]
      interval: 1s
      timeout: 5s
      retries: 30
volumes:
  metrics: {}
