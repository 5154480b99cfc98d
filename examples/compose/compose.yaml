# Three nodes, and two replicas each of a service and a scheduler. See docs/containers.md.
name: tenure-example

x-image: &image ${TENURE_IMAGE:-localhost/tenure:0.2.0}

x-node: &node
  image: *image
  read_only: true
  restart: unless-stopped
  environment:
    TENURE_PEERS: n1=n1:7400,n2=n2:7400,n3=n3:7400
    TENURE_DATA_DIR: /data
    TENURE_LISTEN: 0.0.0.0:7400
    # For commands in the container: docker compose exec n1 /tenure ls
    TENURE_URL: tenure+unix:///data/node.sock
  healthcheck:
    test: [CMD, /tenure, cluster, status]
    interval: 5s

services:
  # Without certificates: no port is published, so only this project's containers reach the nodes.
  n1:
    <<: *node
    command: [node, --id=n1, --insecure-listen]
    volumes: [n1:/data]
  n2:
    <<: *node
    command: [node, --id=n2, --insecure-listen]
    volumes: [n2:/data]
  n3:
    <<: *node
    command: [node, --id=n3, --insecure-listen]
    volumes: [n3:/data]

  # Copies the program into a volume, so that the worker's image needs no change.
  install:
    image: *image
    command: [install, /data]
    volumes: [tools:/data]

  worker: &worker
    image: ${WORKER_IMAGE:-busybox:1}
    entrypoint: [/tools/tenure, run, worker, --forever, --]
    command: [sh, -c, 'while :; do echo "token $$TENURE_TOKEN works"; sleep 5; done']
    environment:
      TENURE_URL: tenure://n1:7400,n2:7400,n3:7400
    volumes: ["tools:/tools:ro"]
    restart: unless-stopped
    deploy:
      replicas: 2
    # Also makes `docker compose down` stop the workers first, so that they can resign.
    depends_on:
      install: {condition: service_completed_successfully}
      n1: {condition: service_started}
      n2: {condition: service_started}
      n3: {condition: service_started}

  # Each tick runs on one of the replicas.
  scheduler:
    <<: *worker
    entrypoint: [/tools/tenure, cron]
    command: [/etc/tenure.crontab]
    volumes: ["tools:/tools:ro", "./crontab:/etc/tenure.crontab:ro"]

volumes:
  n1:
  n2:
  n3:
  tools:
