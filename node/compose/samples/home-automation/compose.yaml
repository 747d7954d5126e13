# Home automation: a device, a helper that may be privileged, and a fixed address for the broker.
x-check:
  path: /
  contains: "sensor present, broker online, search home.example"
services:
  hub:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    ports:
      - "${PORT:-8080}:80"
    devices:
      - /dev/zero:/dev/sensor:r
    dns_search: home.example
    networks: [home]
    depends_on:
      broker:
        condition: service_healthy
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        test -c /dev/sensor && sensor=present
        echo "sensor $$sensor, $$(wget -qO- http://10.231.7.10/), $$(grep ^search /etc/resolv.conf)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
  broker:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    privileged: ${PRIVILEGED:-false}
    networks:
      home:
        ipv4_address: 10.231.7.10
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "broker online" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
networks:
  home:
    driver: bridge
    ipam:
      config:
        - subnet: 10.231.7.0/24
          ip_range: 10.231.7.128/25
