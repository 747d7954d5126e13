services:
  db:
    image: ${REGISTRY:-docker.io/library}/mariadb:10.11
    container_name: wordpress-db
    restart: always
    env_file: db.env
    volumes:
      - ./data:/var/lib/mysql

  wordpress:
    image: ${REGISTRY:-docker.io/library}/wordpress:6
    container_name: wordpress
    restart: always
    depends_on:
      - db
    ports:
      - "8080:80"
    env_file: wordpress.env
    volumes:
      - html:/var/www/html

volumes:
  html:
