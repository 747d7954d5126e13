services:
  web:
    image: ${REGISTRY:-docker.io/library}/nginx:1
    container_name: guestbook
    restart: unless-stopped
    depends_on:
      - fpm
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf
      - ./uploads:/var/www/uploads:ro
    networks:
      - default
      - edge

  fpm:
    image: ${REGISTRY:-docker.io/library}/php:8.2-fpm
    restart: unless-stopped
    # Docker creates missing folders for root.
    command: sh -c "chown www-data /var/www/data /var/www/uploads && exec php-fpm"
    volumes:
      - ./src:/var/www/html
      - ./data:/var/www/data
      - ./uploads:/var/www/uploads

networks:
  edge:
    external: true
