package store

import (
	"regexp"
	"strings"
)

// codeMark precedes a status code while the other numbers are replaced.
const codeMark = "\x02"

var (
	hexWords = regexp.MustCompile(`\b[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}\b|\b0x[0-9a-fA-F]+\b|\b[0-9a-fA-F]{16,}\b|\x02`)
	// A status code is recognized by the words around it, never by its value. Otherwise the signature of other values would
	// equal the code's signature in earlier releases, which filters still accept, and would select its dead letters too.
	labelledCodes = regexp.MustCompile(`(?i)\b((?:https?(?:/[0-9.]{1,3}| ?error)?|(?:http_?)?status` +
		`|(?:status|error|exit|response)?_?code|errno|sqlstate)[ :="'#(]{0,4})([0-9]+)\b` +
		`|\b((?:returned|responded(?: with)?) )([0-9]+(?:$|[:;)]))`)
	codesWithReason = regexp.MustCompile(`(?i)\b([0-9]+:? \(?(?:bad request|unauthorized|payment required|forbidden|not found|` +
		`method not allowed|request timeout|conflict|gone|unprocessable|too many requests|client error|(?:internal )?server error|` +
		`not implemented|bad gateway|service unavailable|gateway time-?out))\b`)
	longCodes = regexp.MustCompile(`\x02+[0-9]{6,}`)
	numbers   = regexp.MustCompile(`\x02*[0-9]+`)
	controls  = regexp.MustCompile(`[\x01-\x1f\x7f]`) // a gateway refuses them in the query that selects a signature
)

// signatureLength is how many characters of an error decide its signature.
const signatureLength = 512

// SignatureOf replaces what differs between failures of one kind: ids, and numbers other than status codes. The result is one line.
// Filters on plaintext use queen.error_signature_with_codes, which must agree with it.
func SignatureOf(text string) string {
	text = hexWords.ReplaceAllString(firstCharacters(text, signatureLength), "<id>")
	text = labelledCodes.ReplaceAllString(text, "${1}${3}"+codeMark+"${2}${4}")
	text = codesWithReason.ReplaceAllString(text, codeMark+"${1}")
	text = longCodes.ReplaceAllString(text, "<id>")
	text = numbers.ReplaceAllStringFunc(text, func(number string) string {
		if strings.HasPrefix(number, codeMark) {
			return strings.TrimLeft(number, codeMark)
		}
		return "<n>"
	})
	return oneLine(text)
}

// signatureWithoutCodes is queen.error_signature: the form of earlier releases, which filters still accept.
func signatureWithoutCodes(text string) string {
	text = hexWords.ReplaceAllString(firstCharacters(text, signatureLength), "<id>")
	return oneLine(numbers.ReplaceAllString(text, "<n>"))
}

func oneLine(text string) string { return controls.ReplaceAllString(text, " ") }

func firstCharacters(text string, n int) string {
	for i := range text {
		if n == 0 {
			return text[:i]
		}
		n--
	}
	return text
}
