# A wiki as self-hosters write it: fixed names, `env_file`, and data in a folder beside the file.
version: "3.8"
x-check:
  path: /
  contains: "Team Wiki on wiki.example.org, language en, upload limit 1.10"
services:
  wiki:
    image: ${IMAGE:-busybox:1.36}
    container_name: sample-wiki
    hostname: wiki.example.org
    restart: always
    ports:
      - "${PORT:-8080}:80"
    env_file:
      - wiki.env
      - path: local.env
        required: false
    environment:
      - WIKI_LANGUAGE=en
    volumes:
      - ./data:/www
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        echo "$$WIKI_NAME on $$(hostname), language $$WIKI_LANGUAGE, upload limit $$UPLOAD_GB" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: ["CMD", "busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:80/"]
      interval: 1s
      timeout: 5s
      retries: 30
