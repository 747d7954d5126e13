#!/bin/sh
trap 'exit 0' TERM
mkdir -p /www
echo "api sells $(wget -qO- http://db/)" >/www/index.html
httpd -f -p 80 -h /www &
wait
