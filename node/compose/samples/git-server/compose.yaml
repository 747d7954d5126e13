# A Git server whose settings come from three files: `extends`, this one, and an override file.
x-check:
  path: /
  contains: "mode production, log info, registration closed"
services:
  git:
    extends:
      file: common/base.yaml
      service: base
    ports:
      - "3000:80"
    environment:
      MODE: development
      DEBUG_TOKEN: development-only
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        mkdir -p /www
        echo "mode $$MODE$$DEBUG_TOKEN, log $$LOG_LEVEL, $$(cat /etc/git/policy.txt)" > /www/index.html
        httpd -f -p 80 -h /www & wait
