package wire

// Header names of the protocol. The X-Queen- prefix belongs to us: a gateway removes every such header a client
// sends before it adds its own.
const (
	HeaderPrefix     = "X-Queen-"
	HeaderTenant     = "X-Queen-Tenant"     // the tenant's broker UUID; the signed token must agree with it
	HeaderRequestID  = "X-Queen-Request-Id" // minted by the gateway, on every answer
	HeaderActCluster = "X-Queen-Act-Cluster"
	HeaderDelivered  = "X-Queen-Delivered" // broker to gateway, on a pop: how many messages are delivered for the first time

	// HeaderStored is from broker to gateway, on a transaction or a replay: how many messages it stored, 0 when it was
	// rolled back or the message was there; on a redrive without HeaderRedrive, how many letters it found. On a push
	// it is sent only when some items were duplicates or failed.
	HeaderStored = "X-Queen-Stored"

	// HeaderResultLength is from broker to gateway, on a response that includes a NextPop: the bytes of its result.
	HeaderResultLength = "X-Queen-Result-Length"

	// HeaderNextWait is from gateway to broker, on a request with a NextPop: the milliseconds that the pop may wait after the
	// response. A broker that echoes it has left the pop waiting, and sends the pop's response next on the same connection.
	HeaderNextWait = "X-Queen-Next-Wait"

	// HeaderPrefetch is from gateway to broker, on a request with a pop: the plan has room, so the response may offer prefetching.
	HeaderPrefetch = "X-Queen-Prefetch"

	// HeaderRedrive says that a redrive is billed for its progress. The gateway sends the id of the API key to bill and, after
	// a space, how many messages may be moved (0: any number). The broker responds with the id of the redrive.
	HeaderRedrive = "X-Queen-Redrive"

	// HeaderShadowed is from broker to gateway: the limits in shadow mode that the request exceeded, separated by spaces.
	HeaderShadowed = "X-Queen-Shadowed"

	// HeaderDegraded says on a pop's empty answer that the gateway's cell could not serve it.
	HeaderDegraded = "X-Queen-Degraded"
	// HeaderDegradedReason accompanies HeaderDegraded with the cause, as a short fixed phrase for logs.
	HeaderDegradedReason = "X-Queen-Degraded-Reason"
	// HeaderDraining is from broker to gateway, on every answer of a broker that stops: it wants no further requests.
	HeaderDraining = "X-Queen-Draining"

	HeaderLimitName      = "X-Queen-Limit-Name"
	HeaderLimitLimit     = "X-Queen-Limit-Limit"
	HeaderLimitRemaining = "X-Queen-Limit-Remaining"
	HeaderLimitReset     = "X-Queen-Limit-Reset" // whole seconds
	HeaderLimitMode      = "X-Queen-Limit-Mode"  // enforce, shadow, or local while a fleet does not share

	// HeaderRateLimitPolicy and HeaderRateLimit are of draft-ietf-httpapi-ratelimit-headers.
	HeaderRateLimitPolicy = "RateLimit-Policy"
	HeaderRateLimit       = "RateLimit"

	HeaderRetryAfter = "Retry-After" // whole seconds, at least 1
)
