# A start page: configs from a file and from the compose file itself.
name: dashboard
x-check:
  path: /
  contains: "theme dark for dashboard; links: mail, calendar"
services:
  home:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    configs:
      - settings
      - source: links
        target: /etc/home/links.txt
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "$$(cat /settings) $$(cat /etc/home/links.txt)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
configs:
  settings:
    content: |
      theme ${THEME:-dark} for ${COMPOSE_PROJECT_NAME:+dashboard};
  links:
    file: links.txt
