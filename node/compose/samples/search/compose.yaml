# A search engine with the limits and kernel parameters that such servers ask for.
x-check:
  path: /
  contains: "files 1000, backlog 1000, shm 32768"
services:
  search:
    image: ${IMAGE:-busybox:1.36}
    platform: linux/${ARCH:-amd64}
    pull_policy: missing
    runtime: runc
    ports:
      - "${PORT:-8080}:80"
    ulimits:
      core: 0
      nofile:
        soft: 1000
        hard: 1024
    sysctls:
      net.core.somaxconn: 1000
    shm_size: 32mb
    deploy:
      resources:
        limits:
          cpus: "0.5"
          memory: 64M
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        shm=$$(df -k /dev/shm | awk 'NR == 2 { print $$2 }')
        echo "files $$(ulimit -n), backlog $$(cat /proc/sys/net/core/somaxconn), shm $$shm" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
