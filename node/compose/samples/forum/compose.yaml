# A forum from the days of `links` and `volumes_from`.
version: "2.4"
x-check:
  path: /
  contains: "3 topics, theme classic, mail at 192.0.2.25"
services:
  forum:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    ports:
      - "${PORT:-8080}:80"
    links:
      - postgres:database
    volumes_from:
      - assets:ro
    extra_hosts:
      - "mail.example.org:192.0.2.25"
    working_dir: /assets
    mem_limit: 64m
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        until topics=$$(wget -qO- http://database/) && test -f theme; do sleep 1 & wait $$!; done
        mail=$$(awk '/mail.example.org/ { print $$1 }' /etc/hosts)
        echo "$$topics, theme $$(cat theme), mail at $$mail" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
  postgres:
    image: ${IMAGE:-busybox:1.36}
    restart: always
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "3 topics" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
  assets:
    image: ${IMAGE:-busybox:1.36}
    volumes:
      - /assets
    command: sh -c 'trap "exit 0" TERM; echo classic > /assets/theme; sleep 2147483647 & wait'
    healthcheck:
      test: ["CMD", "cat", "/assets/theme"]
      interval: 1s
      retries: 30
