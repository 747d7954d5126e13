# The application of scripts/demo on a machine that gets no packages. Its database is a file.
x-server: &server
  image: ${REGISTRY}/small:1
  restart: always
  healthcheck:
    test: [CMD, busybox, wget, -qO-, "http://127.0.0.1:8000/"]
    interval: 1s
    retries: 30

services:
  web:
    <<: *server
    ports:
      - "8000:8000"
    x-longshore: {domain: notes.test}
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        echo '{"version":"${VERSION}"}' >/www/index.html
        cat >/www/cgi-bin/notes <<'CGI'
        #!/bin/sh
        if [ "$$REQUEST_METHOD" = POST ]; then set -- --post-data "$$(head -c "$$CONTENT_LENGTH")"; fi
        rows="$$(wget -qO- "$$@" http://db:8000/cgi-bin/notes)" || printf 'Status: 502 Bad Gateway\r\n'
        printf 'Content-Type: text/plain\r\n\r\n%s\n' "$$rows"
        CGI
        chmod +x /www/cgi-bin/notes
        trap exit TERM
        httpd -f -p 8000 -h /www & wait
    depends_on:
      db:
        condition: service_healthy

  db:
    <<: *server
    volumes:
      - rows:/data
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        touch /www/index.html /data/rows
        cat >/www/cgi-bin/notes <<'CGI'
        #!/bin/sh
        if [ "$$REQUEST_METHOD" = POST ]; then echo "\"$$(head -c "$$CONTENT_LENGTH" | cut -d = -f 2)\"" >>/data/rows && busybox sync /data/rows; fi
        printf 'Content-Type: text/plain\r\n\r\n'
        if [ "$$REQUEST_METHOD" = GET ]; then cat /data/rows; fi
        CGI
        chmod +x /www/cgi-bin/notes
        trap exit TERM
        httpd -f -p 8000 -h /www & wait

volumes:
  rows:
