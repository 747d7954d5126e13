services:
  base:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    environment:
      - LOG_LEVEL=info
    volumes:
      - ./policy.txt:/etc/git/policy.txt:ro
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
