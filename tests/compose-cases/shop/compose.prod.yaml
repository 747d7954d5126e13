services:
  web:
    environment: {MODE: prod}
  worker:
    image: ${REGISTRY}/${HOST}/worker:1
    build: web
