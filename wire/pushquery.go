package wire

// Spooling says which pushes a broker may buffer while its database is unavailable.
type Spooling int

// The zero value is the default of the route.
const (
	SpoolAlways    Spooling = iota
	SpoolUnordered          // only if the broker knows that all queues of the push are unordered
	SpoolNever
)

// spoolQueries has the query of each Spooling. A server that does not know spoolUnordered buffers nothing, which is safe.
var spoolQueries = [...]string{"spool=true", "spool=false&spoolUnordered=true", "spool=false"}

// Query returns the query of a push that asks for s.
func (s Spooling) Query() string { return spoolQueries[s] }

// ParseSpooling reads the raw query of a push. An invalid or repeated value is an InvalidRequest.
func ParseSpooling(query []byte) (Spooling, error) {
	for s, known := range spoolQueries {
		if len(query) == 0 || string(query) == known {
			return Spooling(s), nil
		}
	}
	all, unordered := true, false
	var found [2]queryValue
	err := scanQuery(query, []string{"spool", "spoolUnordered"}, found[:], false, func(key, value string) (err error) {
		if key == "spool" {
			all, err = queryBool(key, value)
		} else {
			unordered, err = queryBool(key, value)
		}
		return err
	})
	switch {
	case all:
		return SpoolAlways, err
	case unordered:
		return SpoolUnordered, err
	}
	return SpoolNever, err
}
