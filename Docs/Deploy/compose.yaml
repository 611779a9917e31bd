# Three nodes on one host, with TLS and passwords. The cluster survives the loss of a container, but
# not of the host. See README.md.
name: raftlog

x-environment: &environment
  RAFTLOG_PEERS: 1=node1:7001,2=node2:7001,3=node3:7001
  RAFTLOG_LISTEN: 0.0.0.0:7001
  RAFTLOG_CLIENT: 0.0.0.0:6379
  RAFTLOG_METRICS: 0.0.0.0:7080
  RAFTLOG_TLS_CERT: /etc/raftlog/tls/tls.crt
  RAFTLOG_TLS_KEY: /etc/raftlog/tls/tls.key
  RAFTLOG_TLS_CA: /etc/raftlog/tls/ca.crt
  RAFTLOG_ARCHIVE: /var/lib/raftlog-archive/main

x-node: &node
  image: raftlog
  pull_policy: never
  env_file: secrets/passwords.env
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  # The node derives --maxmemory from this limit. See Sizing.md.
  mem_limit: 2g
  memswap_limit: 2g
  logging:
    driver: json-file
    options: {max-size: 10m}
  healthcheck:
    # The image has no HTTP client, so Bash requests /readyz. Podman 4.3 would split the arguments
    # of a list at spaces, and the check would always pass.
    test: >-
      bash -c "exec 3<>/dev/tcp/127.0.0.1/7080 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 &&
      grep -q '^HTTP/1.. 200' <&3"
    interval: 5s
    timeout: 3s
    start_period: 1m

services:
  node1:
    <<: *node
    environment:
      <<: *environment
      RAFTLOG_ID: 1
    ports: ["127.0.0.1:6401:6379", "127.0.0.1:7081:7080"]
    volumes:
      - data1:/var/lib/raftlog
      - archive:/var/lib/raftlog-archive
      - ./secrets/tls:/etc/raftlog/tls:ro,z
  node2:
    <<: *node
    environment:
      <<: *environment
      RAFTLOG_ID: 2
    ports: ["127.0.0.1:6402:6379", "127.0.0.1:7082:7080"]
    volumes:
      - data2:/var/lib/raftlog
      - archive:/var/lib/raftlog-archive
      - ./secrets/tls:/etc/raftlog/tls:ro,z
  node3:
    <<: *node
    environment:
      <<: *environment
      RAFTLOG_ID: 3
    ports: ["127.0.0.1:6403:6379", "127.0.0.1:7083:7080"]
    volumes:
      - data3:/var/lib/raftlog
      - archive:/var/lib/raftlog-archive
      - ./secrets/tls:/etc/raftlog/tls:ro,z

volumes:
  data1:
  data2:
  data3:
  # Give this volume a driver for other storage, such as NFS, so that it outlives the host.
  archive:
