# A service with as few rights as possible.
x-check:
  path: /
  contains: "user 1000, root read-only, NoNewPrivs: 1, CapBnd: 0000000000000400"
services:
  paste:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:8000"
    user: "1000:1000"
    read_only: true
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt:
      - no-new-privileges:true
    pids_limit: 100
    tmpfs:
      - /www:size=1m,mode=1777
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        root=$$(awk '$$2 == "/" { print substr($$4, 1, 2) == "ro" ? "read-only" : "writable" }' /proc/mounts)
        status() { awk -v key="$$1:" '$$1 == key { print $$1, $$2 }' /proc/self/status; }
        echo "user $$(id -u), root $$root, $$(status NoNewPrivs), $$(status CapBnd)" > /www/index.html
        httpd -f -p 8000 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:8000/"]
      interval: 1s
      timeout: 5s
      retries: 30
