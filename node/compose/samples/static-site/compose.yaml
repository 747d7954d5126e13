# A site that is built from a Dockerfile with two stages.
x-check:
  path: /
  contains: "Welcome, release 1.10"
services:
  site:
    build:
      context: ./site
      target: production
      args:
        IMAGE: ${IMAGE:-busybox:1.36}
        RELEASE: "1.10"
    restart: unless-stopped
    ports:
      - "${PORT:-8080}:80"
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
