# Adds public HTTPS with automatic certificates to compose.yaml. DOMAIN and *.DOMAIN must resolve to this machine. In .env:
#
#   COMPOSE_FILE=compose.yaml:compose.https.yaml
#   DOMAIN=mq.example.com
#   ACME_EMAIL=ops@example.com
#
# The dashboard is then at https://DOMAIN/ and a cluster at https://CLUSTER.DOMAIN.
# docs/operations/certificates.md covers wildcard certificates and other CAs.
x-gateway-environment: &https
  QUEENGATE_HTTPS: ":8443"
  QUEENGATE_ACME_EMAIL: ${ACME_EMAIL:?set it to the contact address for the CA}
  QUEENGATE_ACME_HOSTS: ${DOMAIN:?set it to the public name of this machine}
  QUEENGATE_GATEWAY_DOMAINS: ${DOMAIN}
  QUEENGATE_GATEWAY_SHARED_HOSTS: ${DOMAIN},localhost,127.0.0.1,::1,gateway-1,gateway-2
  QUEENGATE_LOGIN_PUBLIC_URL: https://${DOMAIN}

services:
  gateway-1:
    environment: *https
    # !override drops 127.0.0.1:8080: Docker forwards it from a bridge address, so this gateway would require HTTPS there.
    ports: !override ["80:8080", "443:8443"]

  # Stays private, and keeps serving plain HTTP on 127.0.0.1:8080 and :8081.
  gateway-2:
    environment:
      <<: *https
      QUEENGATE_GATEWAY_HTTPS_REDIRECT: "false"
    ports: ["127.0.0.1:8080:8080"]
