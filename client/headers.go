package client

// Headers travel with a message and count as payload bytes. Names are 1 to 64 characters of a-z0-9._- and do not begin
// with "queen-". A message has at most 64 headers of 16 KiB in all.
type Headers map[string]string

// size estimates the length of h as JSON.
func (h Headers) size() (n int) {
	for name, value := range h {
		n += len(name) + len(value) + len(`"":"",`)
	}
	return n
}
