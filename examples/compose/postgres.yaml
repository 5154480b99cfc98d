# Elections in PostgreSQL: two replicas each of a program that uses a package, and of an unchanged one.
# See docs/containers.md.
name: tenure-postgres

services:
  db:
    image: postgres:17
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: secret}
    volumes: [db:/var/lib/postgresql/data]
    restart: unless-stopped

  # Copies the program into a volume, so that the other images need no change.
  install:
    image: ${TENURE_IMAGE:-localhost/tenure:0.2.0}
    command: [install, /data]
    volumes: [tools:/data]

  app: &app
    image: python:3-slim
    entrypoint: [/tools/tenure, agent, --]
    command: [python3, -B, /app/bill.py]
    environment:
      TENURE_URL: postgres://app:secret@db/app?schema=tenure
      # Your own image would install the package with pip.
      PYTHONPATH: /packages
    volumes: ["tools:/tools:ro", "./bill.py:/app/bill.py:ro", "../../clients/python/src:/packages:ro"]
    restart: unless-stopped
    deploy:
      replicas: 2
    # Also makes `docker compose down` stop the database last, so that leaders can resign.
    depends_on:
      install: {condition: service_completed_successfully}
      db: {condition: service_started}

  worker:
    <<: *app
    image: busybox:1
    entrypoint: [/tools/tenure, run, worker, --forever, --]
    command: [sh, -c, 'while :; do echo "token $$TENURE_TOKEN works"; sleep 5; done']
    volumes: ["tools:/tools:ro"]

volumes:
  db:
  tools:
