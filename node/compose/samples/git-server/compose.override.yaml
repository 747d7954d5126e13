services:
  git:
    ports: !override
      - "${PORT:-8080}:80"
    environment:
      MODE: production
      DEBUG_TOKEN: !reset null
