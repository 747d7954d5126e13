# With compose.yaml: the migration as a hook, and a dump each night.
services:
  web:
    pre_start:
      - command: python notes.py migrate
    depends_on: !override [db, redis]
  worker:
    depends_on: !override [web]
  migrate: !reset null

jobs:
  dump:
    image: ${REGISTRY:-docker.io/library}/postgres:15
    env_file: notes.env
    command: sh -c 'pg_dump --dbname "$$DATABASE_URL" --file /dumps/new.sql && mv /dumps/new.sql /dumps/notes.sql'
    depends_on: [db]
    volumes:
      - dumps:/dumps
    triggers:
      schedule:
        - cron: ${DUMP_AT:-30 2 * * *}
          timezone: Europe/Berlin

volumes:
  dumps:
