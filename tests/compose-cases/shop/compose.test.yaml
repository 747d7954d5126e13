x-service: &service
  image: judged
  deploy: {update_config: {monitor: 1s}}
  volumes: ["data:/data"]

services:
  db:
    <<: *service
    command: [sh, -c, 'trap "exit 0" TERM; while :; do sleep 1 & wait; done']
    healthcheck: {test: [CMD, "${CHECK:-true}"], interval: 1s, retries: 1}
  tests:
    <<: *service
    command: [sh, -c, 'echo "tests have run"; sleep 2; exit ${RESULT:-0}']
    depends_on: {db: {condition: service_healthy}}

volumes:
  data:
