package arch

// Authorization and the Kafka listener match names against restricted keys in the same way.
func init() {
	const restrict = "proxy/internal/restrict"
	mayImport[restrict] = []string{"wire"}
	for _, from := range []string{"proxy/auth", "proxy/internal/kafka"} {
		mayImport[from] = append(mayImport[from], restrict)
	}
}
