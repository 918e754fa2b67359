package control

import "github.com/queengate/queengate/wire"

func producerRoutes() []route {
	return []route{{method: "GET", console: "/producers/{producer}", role: roleMember, summary: "Name the API key or member that pushed a message", handler: noBody(getProducer)}}
}

// getProducer resolves a message's producerSub. Revoked keys keep their names; former members and operators have none.
func getProducer(c *call) (wire.Producer, error) {
	subject := c.r.PathValue("producer")
	return one[wire.Producer](c, "producer", `SELECT 'api_key' AS kind, name FROM queengate.api_keys WHERE cluster_id = $1 AND public_id = $2
		UNION ALL
		SELECT 'user', u.email FROM queengate.users u
		WHERE u.id = $3 AND EXISTS (SELECT FROM queengate.cluster_roles r WHERE r.cluster_id = $1 AND r.user_id = u.id)`, c.cluster, subject, asID(subject))
}
