# A stateless API with replicas and rolling updates. Deploy it again with another VERSION.
x-check:
  path: /
  contains: "api version"
services:
  api:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    environment:
      VERSION: ${VERSION:-1}
    stop_signal: SIGQUIT
    stop_grace_period: 1m30s
    deploy:
      replicas: 3
      restart_policy:
        condition: any
      update_config:
        parallelism: 1
        delay: 100ms
        order: start-first
        failure_action: rollback
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        trap 'exit 0' QUIT
        mkdir -p /www
        echo "api version $$VERSION on $$(hostname)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
