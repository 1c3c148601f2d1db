# A region of three voters on one machine. It survives the loss of a container, but not of the machine: for production, give each voter a machine
# of its own.
#
#   bizra federation new --name acme --regions eu --voters 3 --out acme \
#     --address eu-1=/dns4/eu-1/tcp/4420 --address eu-2=/dns4/eu-2/tcp/4420 --address eu-3=/dns4/eu-3/tcp/4420
#   BIZRA_HOMES=$PWD/acme BIZRA_USER=$(id -u):$(id -g) docker compose -f deploy/compose.yaml up
#
# The ports need a token. Make the first one through the private socket of a voter, which is in its home:
#
#   export BIZRA_TOKEN=$(bizra token create --name ada --role operator --node unix://$PWD/acme/eu-1/api.sock --operator-key acme/operators/eu.key)
name: bizra

x-voter: &voter
  image: ${BIZRA_IMAGE:-ghcr.io/bizra/bizra:latest} # `make image` builds localhost/bizra
  user: ${BIZRA_USER:-1000:1000} # who owns the homes
  command: [node, --http=0.0.0.0:8420, --insecure-http] # only this machine reaches the ports below
  restart: unless-stopped
  stop_grace_period: 1m # a leader hands over before it stops
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  eu-1:
    <<: *voter
    volumes: ["${BIZRA_HOMES:-./acme}/eu-1:/var/lib/bizra"]
    ports: ["127.0.0.1:8420:8420"]
  eu-2:
    <<: *voter
    volumes: ["${BIZRA_HOMES:-./acme}/eu-2:/var/lib/bizra"]
    ports: ["127.0.0.1:8421:8420"]
  eu-3:
    <<: *voter
    volumes: ["${BIZRA_HOMES:-./acme}/eu-3:/var/lib/bizra"]
    ports: ["127.0.0.1:8422:8420"]
