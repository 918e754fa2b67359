package parse

import (
	"errors"
	"regexp"
	"strings"

	"golang.org/x/text/unicode/norm"
)

const (
	maxEmailBytes     = 254
	maxLocalPartBytes = 64
	localPartAtom     = "[\\pL\\pM\\pN!#$%&'*+/=?^_`{|}~-]+"
	// Unicode treats the ohm, kelvin and angstrom signs as letters, which would turn one person's address into another's.
	letterlikeSigns = "\u2126\u212a\u212b"
)

var (
	localPartPattern = regexp.MustCompile(`^` + localPartAtom + `(\.` + localPartAtom + `)*$`)
	// Private installations use addresses such as admin@localhost.
	singleLabelPattern = regexp.MustCompile(`^[a-zA-Z]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?$`)
)

// Email reads an email address and returns its stored form: the part before the @ in lower case and Unicode form NFC, and
// the domain as Domain returns it.
func Email(text string) (string, error) {
	local, host, _ := strings.Cut(strings.TrimSpace(text), "@")
	if local == "" || host == "" || strings.Contains(host, "@") {
		return "", errors.New("want one email address such as ada@example.com")
	}
	if !localPartPattern.MatchString(local) || strings.ContainsAny(local, letterlikeSigns) {
		return "", errors.New("the part before the @ may hold only letters, digits, inner dots and !#$%&'*+-/=?^_`{|}~")
	}
	domain, err := Domain(host)
	if singleLabelPattern.MatchString(host) {
		domain = strings.ToLower(host)
	} else if err != nil || strings.TrimSpace(host) != host {
		return "", errors.New("the part after the @ must be a domain such as example.com")
	}
	// Decomposing first keeps the dot of İ, as JavaScript does. Both lower-case forms of Σ become σ.
	local = norm.NFC.String(strings.ReplaceAll(strings.ToLower(norm.NFD.String(local)), "ς", "σ"))
	if len(local) > maxLocalPartBytes || len(local)+1+len(domain) > maxEmailBytes {
		return "", errors.New("too long: an email address has at most 254 bytes, and 64 before the @")
	}
	return local + "@" + domain, nil
}

// OptionalEmail is Email for looking up an account, which may be older than the parser. It returns nil, which is NULL in
// SQL, for an address that Email refuses.
func OptionalEmail(text string) *string {
	email, err := Email(text)
	if err != nil {
		return nil
	}
	return &email
}
