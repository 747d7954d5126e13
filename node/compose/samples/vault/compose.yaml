# A password manager: secrets from a file and from a variable.
x-check:
  path: /
  contains: "admin token not-a-real-token, mail key not-a-real-key"
services:
  vault:
    image: ${IMAGE:-busybox:1.36}
    restart: unless-stopped
    ports:
      - "${PORT:-8080}:80"
    secrets:
      - admin_token
      - source: mail_key
        target: smtp
        mode: 0400
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "admin token $$(cat /run/secrets/admin_token), mail key $$(cat /run/secrets/smtp)" > /www/index.html
        httpd -f -p 80 -h /www & wait
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:80/
      interval: 1s
      timeout: 5s
      retries: 30
secrets:
  admin_token:
    file: ./admin_token.txt
  mail_key:
    environment: MAIL_KEY
