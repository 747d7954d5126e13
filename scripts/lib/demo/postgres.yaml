# The application of scripts/demo: docs/examples/notes without its worker and without a build.
x-app: &app
  image: ${REGISTRY}/python:3.11
  user: nobody
  working_dir: /app
  volumes:
    - ./notes.py:/app/notes.py:ro

services:
  web:
    <<: *app
    command: gunicorn --bind 0.0.0.0:8000 --workers 2 --preload notes:app
    restart: always
    ports:
      - "8000:8000"
    x-longshore: {domain: notes.test}
    environment:
      DATABASE_URL: &url postgresql://postgres:demo@db/postgres
      VERSION: ${VERSION}
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]
      interval: 1s
      retries: 30
    depends_on:
      migrate:
        condition: service_completed_successfully

  migrate:
    <<: *app
    command: python notes.py migrate
    environment:
      DATABASE_URL: *url
    depends_on:
      db:
        condition: service_healthy

  db:
    image: ${REGISTRY}/postgres:15
    restart: always
    environment:
      POSTGRES_PASSWORD: demo
    volumes:
      - pgdata:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 1s
      retries: 60

volumes:
  pgdata:
