# A blog with its database: a named volume, a health check that orders the start, and `.env`.
x-check:
  path: /cgi-bin/posts
  contains: "Harbour Notes: first post"
services:
  web:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    ports:
      - "${PORT:-8080}:80"
    environment:
      TITLE: ${TITLE:?set the title of the blog}
      DB_HOST: db
    volumes:
      - ./site:/www:ro
    depends_on:
      db:
        condition: service_healthy
    command: sh -c "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/cgi-bin/posts"]
      interval: 1s
      timeout: 5s
      retries: 30
  db:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    expose: ["3306"]
    volumes:
      - db-data:/data
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        test -f /data/posts || echo "first post" > /data/posts
        httpd -f -p 3306 -h /data & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:3306/posts"]
      interval: 1s
      timeout: 5s
      retries: 30
volumes:
  db-data:
