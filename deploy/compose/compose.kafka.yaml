# Adds the Kafka listener to compose.https.yaml, whose certificates it uses. In .env:
#
#   COMPOSE_FILE=compose.yaml:compose.https.yaml:compose.kafka.yaml
#
# Clients dial CLUSTER.DOMAIN:9093 with SASL_SSL. See docs/guides/kafka.md.
services:
  gateway-1:
    environment:
      QUEENGATE_KAFKA_ADDR: ":9093"
    ports: ["9093:9093"]
