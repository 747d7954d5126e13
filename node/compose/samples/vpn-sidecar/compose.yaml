# A downloader in the network namespace of a VPN client, which publishes its port.
x-check:
  path: /
  contains: "downloader behind tunnel up"
services:
  vpn:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    cap_add:
      - NET_ADMIN
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        ip address add 192.0.2.1/32 dev lo && echo "tunnel up" > /www/index.html
        httpd -f -p 9999 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:9999/
      interval: 1s
      timeout: 5s
      retries: 30
  downloader:
    image: ${IMAGE:-busybox:1.36}
    network_mode: service:vpn
    depends_on:
      vpn:
        condition: service_healthy
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "downloader behind $$(wget -qO- http://127.0.0.1:9999/)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
