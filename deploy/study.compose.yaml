# A site of a study in a container, with its images in ./scans and its ticket in ./ticket.txt:
#
#   $ docker compose -f deploy/study.compose.yaml --project-directory . up --build
#
# Tested (tests/tools/test_deploy.py): its command line. UNTESTED: a start by Docker.
name: p2pgan-study

services:
  site:
    image: p2pgan:local
    build: {context: ., dockerfile: deploy/Dockerfile}
    init: true
    entrypoint: [start-study.sh, /var/lib/p2pgan/study]
    environment: {STUDY_TICKET: /run/ticket.txt, STUDY_DATA: /scans, XDG_CACHE_HOME: /var/lib/p2pgan/cache}
    volumes: ["./scans:/scans:ro", "./ticket.txt:/run/ticket.txt:ro", "site:/var/lib/p2pgan"]
    ports: ["5550:5550"]
    healthcheck: {disable: true}
    # Docker cannot tell a crash from an error that would only come again.
    restart: on-failure:3
    stop_grace_period: 60s

volumes:
  site:
