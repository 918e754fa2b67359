apiVersion: v2
name: queengate
description: A cell of Queengate brokers and the gateways in front of it, on a PostgreSQL of yours
type: application
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.25.0-0"
home: https://github.com/queengate/queengate
sources: [https://github.com/queengate/queengate]
keywords: [queue, messaging, postgresql]
