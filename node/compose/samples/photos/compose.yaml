# A photo library that includes its cache from another folder, and has optional services.
x-check:
  path: /
  contains: "library with cache of 64 thumbnails and faces"
include:
  - cache/compose.yaml
services:
  library:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    depends_on:
      cache:
        condition: service_healthy
      recognition:
        condition: service_healthy
      debugger:
        condition: service_started
        required: false
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "library with $$(wget -qO- http://cache/) and $$(wget -qO- http://recognition/)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
  recognition:
    image: ${IMAGE:-busybox:1.36}
    profiles: [learning]
    expose: [80]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "faces" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
  debugger:
    image: ${IMAGE:-busybox:1.36}
    profiles: [debug]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "debugger" > /www/index.html
        httpd -f -p 80 -h /www & wait
