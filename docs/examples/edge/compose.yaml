services:
  proxy:
    image: ${REGISTRY:-docker.io/library}/nginx:1
    container_name: edge-proxy
    restart: always
    ports:
      - "8081:80"
    volumes:
      - ./conf.d:/etc/nginx/conf.d:ro
    networks:
      - edge

networks:
  edge:
    external: true
