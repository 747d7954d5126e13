# Three tiers in two networks: the front end reaches the API, but not the database.
x-check:
  path: /cgi-bin/cart
  contains: "api sells anchors; db is hidden"
services:
  front:
    image: ${IMAGE:-busybox:1.36}
    ports:
      - "${PORT:-8080}:80"
    networks: [public]
    volumes:
      - ./front:/www:ro
    # Names that the engine does not know fail at once.
    dns: 127.0.0.1
    dns_opt: ["timeout:1", "attempts:1"]
    depends_on:
      api:
        condition: service_healthy
    command: sh -c "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/cgi-bin/ready"]
      interval: 1s
      timeout: 5s
      retries: 30
  api:
    build:
      context: api
      dockerfile: api.Dockerfile
      args:
        - IMAGE=${IMAGE:-busybox:1.36}
    expose: [80]
    networks: [public, private]
    depends_on:
      db:
        condition: service_healthy
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
  db:
    image: ${IMAGE:-busybox:1.36}
    networks: [private]
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "anchors" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
networks:
  public:
  private:
    internal: true
