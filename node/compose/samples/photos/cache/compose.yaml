services:
  cache:
    image: ${IMAGE:-busybox:1.36}
    expose: [80]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "cache of ${CACHE_SIZE} thumbnails" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
