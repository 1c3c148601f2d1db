# A three-voter region on one machine. It survives the loss of a container but not of the machine, so in production,
# run each voter on its own machine. Run these commands in this directory:
#
#   docker compose up --detach eu-1
#   docker compose logs eu-1                              # shows the next command
#   bizra login bz1…
#   bizra invite voter --uses 2                           # prints an invitation code and waits
#   BIZRA_INVITATION=bz1… docker compose up --detach     # in another terminal; then accept both in the first one
#
# Each voter generates its own keys in its own volume. After that, `docker compose up --detach` is enough to start the region.
name: bizra

x-voter: &voter
  image: ${BIZRA_IMAGE:-localhost/bizra:latest} # built by `make image`
  restart: unless-stopped
  stop_grace_period: 1m # gives a leader time to transfer leadership
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Each voter announces one address for the other containers and one for the host.
services:
  eu-1:
    <<: *voter
    command: [node, --init=acme/eu, --announce=/dns4/eu-1/tcp/4420, --announce=/dns4/localhost/tcp/4421]
    volumes: ["eu-1:/var/lib/bizra"]
    ports: ["127.0.0.1:4421:4420"]
  eu-2:
    <<: *voter
    command: [node, --announce=/dns4/eu-2/tcp/4420, --announce=/dns4/localhost/tcp/4422]
    environment: [BIZRA_INVITATION]
    volumes: ["eu-2:/var/lib/bizra"]
    ports: ["127.0.0.1:4422:4420"]
  eu-3:
    <<: *voter
    command: [node, --announce=/dns4/eu-3/tcp/4420, --announce=/dns4/localhost/tcp/4423]
    environment: [BIZRA_INVITATION]
    volumes: ["eu-3:/var/lib/bizra"]
    ports: ["127.0.0.1:4423:4420"]

volumes:
  eu-1:
  eu-2:
  eu-3:
