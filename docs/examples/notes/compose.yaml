x-app: &app
  build:
    context: ./app
    args:
      REGISTRY: ${REGISTRY:-docker.io/library}
  env_file: notes.env

services:
  web:
    <<: *app
    container_name: notes-web
    restart: unless-stopped
    ports:
      - "8000:8000"
    depends_on:
      migrate:
        condition: service_completed_successfully
      redis:
        condition: service_started

  worker:
    <<: *app
    command: python notes.py work
    restart: unless-stopped
    depends_on:
      migrate:
        condition: service_completed_successfully
      redis:
        condition: service_started

  migrate:
    <<: *app
    command: python notes.py migrate
    depends_on:
      - db

  db:
    image: ${REGISTRY:-docker.io/library}/postgres:15
    container_name: notes-db
    restart: unless-stopped
    env_file: notes.env
    volumes:
      - ./data:/var/lib/postgresql/data

  # Its data is in the anonymous volume that the image declares.
  redis:
    image: ${REGISTRY:-docker.io/library}/redis:7
    restart: unless-stopped
    command: redis-server --appendonly yes --appendfsync always
