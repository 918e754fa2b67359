// Package guessable says why a new password is easy to guess.
//
// Its library loads word lists when the process starts, so only the server may import it.
package guessable

import (
	"slices"
	"strings"
	"unicode"

	"github.com/ccojocar/zxcvbn-go"
	"github.com/ccojocar/zxcvbn-go/match"
	"github.com/ccojocar/zxcvbn-go/matching"
	"golang.org/x/text/unicode/norm"
)

const (
	minScore = 3 // of 4: about ten billion guesses
	// The estimate's cost is cubic in the length, and exponential in the number of different ambiguous symbols. Those can stand for
	// several letters, or for the same letter as another symbol.
	maxLength        = 40
	maxAmbiguous     = 5
	ambiguousSymbols = "4@({[<691!|7$5+"
)

// Problem returns a text that continues "the password", or "" if the password is hard enough to guess. names are what an attacker would
// try first, such as the user's address and organization. The text is ASCII and quotes nothing of the password.
func Problem(password string, names ...string) string {
	whole := toASCII(password)
	whole = whole[:min(len(whole), maxLength)]
	unit := repeatedUnit(whole)
	estimate := zxcvbn.PasswordStrength(unit, words(names), func(m match.Matcher) bool {
		return matching.FilterL33tMatcher(m) && countAmbiguous(unit) > maxAmbiguous
	})
	if estimate.Score >= minScore {
		return ""
	}
	cause := match.Match{Pattern: "repeat"}
	if unit == whole {
		cause = longest(estimate.MatchSequence)
	}
	return "is easy to guess, because it " + describe(cause) + "; use four unrelated words or a password manager"
}

// toASCII drops accents and replaces other characters by letters, which keeps repeats and most sequences. The library confuses bytes
// with characters.
func toASCII(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r <= unicode.MaxASCII:
			return r
		case r >= 0x300 && r <= 0x36f: // combining accents
			return -1
		}
		return 'a' + r%26
	}, norm.NFKD.String(text))
}

// repeatedUnit returns "xk3" for "xk3xk3xk", and any text that does not repeat unchanged. The library finds only repeats of one character.
func repeatedUnit(text string) string {
	for n := 1; n <= len(text)/2; n++ {
		if strings.HasPrefix(text, text[n:]) {
			return text[:n]
		}
	}
	return text
}

func words(names []string) []string {
	all := []string{"queengate"}
	for _, name := range names {
		name = toASCII(name)
		all = append(all, name)
		all = append(all, strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) })...)
	}
	return slices.DeleteFunc(all, func(word string) bool { return len(word) < 3 })
}

func countAmbiguous(text string) (n int) {
	for _, symbol := range ambiguousSymbols {
		if strings.ContainsRune(text, symbol) {
			n++
		}
	}
	return n
}

func longest(matches []match.Match) (found match.Match) {
	for _, m := range matches {
		if len(m.Token) > len(found.Token) {
			found = m
		}
	}
	return found
}

func describe(m match.Match) string {
	switch {
	case m.Pattern == "repeat":
		return "repeats itself"
	case m.Pattern == "sequence", m.Pattern == "spatial":
		return "follows a sequence or a keyboard pattern"
	case m.DictionaryName == "user_inputs":
		return "is based on the email address, or the name of the user, organization or service"
	case m.DictionaryName == "Passwords":
		return "is based on a common password"
	}
	return "has only a few common words, names or numbers"
}
